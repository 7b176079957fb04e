//! Paths of the repository, the binary under test and the tools that `tests/setup` installs.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

/// The root directory of the repository.
#[must_use]
pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ has a parent directory").to_owned()
}

/// The binary under test: `MILLRACE_BIN` (relative to the repository), or a debug build of the current source.
#[must_use]
pub fn millrace() -> PathBuf {
    static BUILT: LazyLock<PathBuf> = LazyLock::new(|| {
        let mut build = Command::new(repository().join("tests/bin/programs"));
        let output = build.stderr(Stdio::inherit()).output().unwrap();
        assert!(output.status.success(), "the programs do not compile");
        String::from_utf8(output.stdout).unwrap().trim_end().into()
    });
    env::var_os("MILLRACE_BIN").map_or_else(|| BUILT.clone(), |path| repository().join(path))
}

/// A program on the search path, or else the one that `tests/setup` has installed.
#[must_use]
pub fn tool(name: &str) -> PathBuf {
    let search_path = env::var_os("PATH").unwrap_or_default();
    let directories = env::split_paths(&search_path).chain([cache().join("bin")]);
    let found = directories.map(|directory| directory.join(name)).find(|path| path.is_file());
    found.unwrap_or_else(|| panic!("{name} is not installed; run make setup"))
}

/// The directory in which `tests/setup` installs tools.
#[must_use]
pub fn cache() -> PathBuf {
    env::var_os("MILLRACE_TESTS_CACHE")
        .map_or_else(|| repository().join("target").join("tests-cache"), PathBuf::from)
}

/// The directory with Kafka's jars; `None` if `tests/setup` has not installed them.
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
    directory.join(format!("kafka_2.13-{version}.jar")).exists().then_some(directory)
}

/// Fails a test whose tool is missing. Rust's test runners have no result for a skipped test, and would count it as passed.
#[track_caller]
pub fn missing_tool(name: &str) {
    panic!("this test needs {name}; run make setup");
}

/// Fails a test that this machine cannot run, for example without root. With `MILLRACE_LEFT_OUT`, it writes the reason to that
/// directory instead, for the list at the end of `make verify` and `make test-all`.
#[track_caller]
pub fn report_skipped(part: &str, reason: &str) {
    let Some(directory) = env::var_os("MILLRACE_LEFT_OUT").map(PathBuf::from) else {
        panic!("this machine cannot run the test: {reason}");
    };
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(directory.join(part), reason).unwrap();
}
