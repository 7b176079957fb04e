//! Other users of the machine cannot read a broker's data.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use millrace_protocol::ErrorCode;
use millrace_tests::records::{batch, produce, read_all};
use millrace_tests::{Millrace, local_address};

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o7777
}

/// A file or directory with everything below it.
fn tree(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten();
    entries.flat_map(|entry| tree(&entry.unwrap().path())).chain([path.to_owned()]).collect()
}

/// A broker that has stored a record and stopped.
fn stopped(directory: &Path, umask: &str) -> Millrace {
    let launcher = ["sh", "-c", &format!("umask {umask} && exec \"$@\""), "sh"];
    let mut broker = Millrace::spawn_with(&launcher, local_address(), directory, &[]);
    broker.wait_ready();
    broker.create_topic("t", &[]);
    assert_eq!(produce(&mut broker.connect(), "t", batch(&[b"x"])).error_code, ErrorCode::NONE);
    assert_eq!(broker.process.terminate(), Some(0));
    broker
}

#[test]
fn new_files_are_closed_to_others_and_the_umask_decides_about_the_group() {
    for (umask, file_mode, dir_mode) in [("000", 0o660, 0o770), ("022", 0o640, 0o750), ("077", 0o600, 0o700)]
    {
        let scratch = tempfile::tempdir().unwrap();
        let paths = tree(&stopped(scratch.path(), umask).data);
        assert!(paths.iter().any(|path| path.ends_with("__cluster_metadata-0/00000000000000000000.log")));
        for path in paths {
            assert_eq!(mode(&path), if path.is_dir() { dir_mode } else { file_mode }, "{umask}: {path:?}");
        }
    }
}

#[test]
fn a_start_closes_existing_partitions_to_others_and_keeps_the_rights_of_the_group() {
    let scratch = tempfile::tempdir().unwrap();
    let mut broker = stopped(scratch.path(), "022");
    let data = broker.data.clone();
    fs::create_dir(data.join("unrelated")).unwrap();
    // The files of an earlier version, after Kubernetes has applied `fsGroup`.
    assert!(Command::new("chmod").args(["-R", "ug+rwX,o+rX"]).arg(&data).status().unwrap().success());
    for dir in tree(&data).iter().filter(|path| path.is_dir()) {
        fs::set_permissions(dir, fs::Permissions::from_mode(0o2775)).unwrap();
    }
    broker.restart();
    assert_eq!(read_all(&mut broker.connect(), "t").len(), 1);
    let modes =
        ["t-0", "__cluster_metadata-0", "meta.properties", "unrelated", "."].map(|it| mode(&data.join(it)));
    assert_eq!(modes, [0o2770, 0o2770, 0o660, 0o2775, 0o2775]);
    assert_eq!(mode(&data.join("recovery-point-offset-checkpoint")) & 0o007, 0);
}
