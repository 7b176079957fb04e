//! Paths of the repository, the binary under test and the tools that `tests/setup` installs.

use std::env;
use std::path::{Path, PathBuf};

/// The root directory of the repository.
#[must_use]
pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ has a parent directory").to_owned()
}

/// The binary under test: `MILLRACE_BIN` (relative to the repository), or the most recent build.
#[must_use]
pub fn millrace() -> PathBuf {
    if let Some(path) = env::var_os("MILLRACE_BIN") {
        return repository().join(path);
    }
    let target = env::var_os("CARGO_TARGET_DIR").map_or_else(|| repository().join("target"), PathBuf::from);
    let built = ["debug", "release"].map(|profile| target.join(profile).join("millrace"));
    let age = |path: &PathBuf| path.metadata().and_then(|metadata| metadata.modified()).ok();
    let newest = built.into_iter().filter(|path| path.exists()).max_by_key(age);
    newest.expect("no binary to test: run `cargo build` first, or set MILLRACE_BIN")
}

/// The directory in which `tests/setup` installs tools.
#[must_use]
pub fn cache() -> PathBuf {
    env::var_os("MILLRACE_TESTS_CACHE")
        .map_or_else(|| repository().join("target").join("tests-cache"), PathBuf::from)
}

/// The directory with Kafka's jars; `None` if `tests/setup` has not installed them. Panics instead if `CI` is
/// set.
#[must_use]
pub fn kafka_libs() -> Option<PathBuf> {
    let directory =
        env::var_os("MILLRACE_KAFKA_LIBS").map_or_else(|| cache().join("kafka-libs"), PathBuf::from);
    installed(directory, "4.4.0")
}

/// Like [`kafka_libs`], for the version of Kafka that forms a cluster with Millrace.
#[must_use]
pub fn kafka_4_1_libs() -> Option<PathBuf> {
    installed(cache().join("kafka-4.1-libs"), "4.1.1")
}

fn installed(directory: PathBuf, version: &str) -> Option<PathBuf> {
    let there = directory.join(format!("kafka_2.13-{version}.jar")).exists();
    assert!(
        there || env::var_os("CI").is_none(),
        "CI is set and Kafka's jars are not in {}",
        directory.display()
    );
    there.then_some(directory)
}

/// Records that a test was skipped, and why. `tests/bin/test-all` lists these reasons at its end.
pub fn report_skipped(part: &str, reason: &str) {
    let directory = repository().join("target/tests-output/left-out");
    let noted =
        std::fs::create_dir_all(&directory).and_then(|()| std::fs::write(directory.join(part), reason));
    eprintln!("left out: {part}: {reason}{}", if noted.is_ok() { "" } else { " (could not be noted)" });
}
