use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use crate::keys::{ReadError, read};

const GOOD: &str = "auth 1\n1 sha256 secret\n";

/// Reads a file with this content and mode, and returns its length.
fn length_of(content: &[u8], mode: u32) -> Result<usize, String> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("authkeys");
    fs::write(&path, content).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
    let owner = fs::metadata(&path).unwrap().uid();
    read(&path, owner).map(|bytes| bytes.len()).map_err(|error| error.to_string())
}

#[test]
fn a_key_file_with_access_for_others_is_rejected() {
    for mode in [0o600, 0o400, 0o700] {
        assert_eq!(length_of(GOOD.as_bytes(), mode), Ok(GOOD.len()), "{mode:o}");
    }
    for bit in 0..6 {
        let mode = 0o600 | 1 << bit;
        let expected = format!(
            "its mode is {mode:04o}, so users other than its owner can access it; run `chmod 600` on it"
        );
        assert_eq!(length_of(GOOD.as_bytes(), mode), Err(expected));
    }
}

#[test]
fn a_key_file_of_another_user_is_rejected() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let owner = file.as_file().metadata().unwrap().uid();
    let error = read(file.path(), owner + 1).unwrap_err();
    assert_eq!(error.to_string(), format!("it belongs to user {owner}; run `chown {}` on it", owner + 1));
}

#[test]
fn only_a_small_regular_file_is_accepted() {
    let full = [GOOD.as_bytes(), &vec![b'#'; 64 * 1024 - GOOD.len()]].concat();
    assert_eq!(length_of(&full, 0o600), Ok(full.len()));
    let long = [&full[..], b"#"].concat();
    let expected = "it is larger than 64 KiB, so it does not contain keys; name another file";
    assert_eq!(length_of(&long, 0o600), Err(expected.to_owned()));

    let directory = tempfile::tempdir().unwrap();
    let owner = fs::metadata(directory.path()).unwrap().uid();
    let expected = "it is not a regular file; write the keys to one";
    assert_eq!(read(directory.path(), owner).unwrap_err().to_string(), expected);
    assert_eq!(read("/dev/null".as_ref(), 0).unwrap_err().to_string(), expected);
    let error = read(&directory.path().join("authkeys"), owner).unwrap_err();
    assert!(matches!(error, ReadError::Io(_)), "{error}");
}

#[test]
fn a_named_pipe_is_rejected_without_blocking() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("authkeys");
    let made = std::process::Command::new("mkfifo").args(["-m", "600"]).arg(&path).status().unwrap();
    assert!(made.success());
    let owner = fs::metadata(&path).unwrap().uid();
    assert!(matches!(read(&path, owner), Err(ReadError::Unsuitable("it is not a regular file", _))));
}
