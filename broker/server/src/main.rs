//! The `millrace` program: broker and command line in one.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // With huge pages, an idle broker uses 24 MB of memory instead of 15. The heap is too small to profit from them.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    millrace::run(std::env::args_os().collect())
}
