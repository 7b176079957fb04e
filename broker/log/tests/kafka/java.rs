//! Runs Java with Kafka's jars, which `tests/setup` installs.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::logs::Fixture;

fn compile(libs: &str) -> tempfile::TempDir {
    let classes = tempfile::tempdir().unwrap();
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kafka/LogOracle.java");
    let class_path = format!("{libs}/*");
    let mut javac = Command::new("javac");
    javac.args(["-nowarn", "-cp", &class_path, "-d"]).arg(classes.path()).arg(source);
    let output = javac.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    classes
}

/// A Java runtime with Kafka's classes.
pub(crate) struct Java {
    class_path: String,
    _classes: tempfile::TempDir,
}

/// The output and errors of `DumpLogSegments`.
pub(crate) struct Dump {
    pub(crate) output: String,
    pub(crate) complaints: Vec<String>,
}

impl Java {
    /// Compiles `LogOracle`.
    pub(crate) fn find() -> Self {
        let installed = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/tests-cache/kafka-libs");
        let libs = std::env::var("MILLRACE_KAFKA_LIBS").unwrap_or_else(|_| installed.to_owned());
        assert!(Path::new(&libs).is_dir(), "this test needs Kafka; run make setup");

        let classes = compile(&libs);
        Self { class_path: format!("{libs}/*:{}", classes.path().display()), _classes: classes }
    }

    fn run(&self, args: &[&str]) -> Output {
        // Without these, Java prints warnings about Kafka's libraries among the tool's complaints.
        let options = ["--enable-native-access=ALL-UNNAMED", "--sun-misc-unsafe-memory-access=allow"];
        let output =
            Command::new("java").args(options).arg("-cp").arg(&self.class_path).args(args).output().unwrap();
        let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "java {args:?}: {}\n{out}\n{err}", output.status);
        output
    }

    /// Runs `LogOracle.java` and returns its output.
    pub(crate) fn oracle(&self, args: &[&str]) -> String {
        let output = self.run(&[&["LogOracle"], args].concat());
        String::from_utf8(output.stdout).unwrap()
    }

    /// The contents of copies of a log according to Kafka, after a clean shutdown and after a full recovery.
    pub(crate) fn read(&self, fixture: &Fixture) -> (String, String) {
        let (clean, unclean) = (fixture.copy(), fixture.copy());
        let end = fixture.end_offset().to_string();
        let both = self.oracle(&["read", &clean.dir_text(), &end, &unclean.dir_text()]);
        let (clean, unclean) = both.split_once("---\n").unwrap();
        (clean.to_owned(), unclean.to_owned())
    }

    /// Runs `org.apache.kafka.tools.DumpLogSegments` on all files of a partition.
    pub(crate) fn dump(&self, dir: &Path, options: &[&str]) -> Dump {
        let mut files: Vec<PathBuf> = std::fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .filter(|path| {
                let extension = path.extension().and_then(|extension| extension.to_str());
                extension
                    .is_some_and(|extension| ["log", "index", "timeindex", "snapshot"].contains(&extension))
            })
            .collect();
        files.sort();
        assert!(files.len() > 3, "{files:?}");
        let files: Vec<&str> = files.iter().map(|path| path.to_str().unwrap()).collect();
        let files = files.join(",");
        let output =
            self.run(&[&["org.apache.kafka.tools.DumpLogSegments", "--files", &files], options].concat());
        let complaints = String::from_utf8(output.stderr).unwrap();
        // The tool reports a gap after offset -1 at the start of every segment, below a heading. Real gaps have other lines.
        let ignored = ["SLF4J", "Non-consecutive offsets in", "-1 is followed by"];
        let complaints = complaints.lines().filter(|line| {
            !line.trim().is_empty() && !ignored.iter().any(|start| line.trim().starts_with(start))
        });
        Dump {
            output: String::from_utf8(output.stdout).unwrap(),
            complaints: complaints.map(str::to_owned).collect(),
        }
    }
}
