use std::{fs, io};

use ottla_commands::internals::write_rollback;

/// A plan that is executed again finds its partitions already moved, so its rollback would be useless.
#[test]
fn earlier_rollback_file_is_not_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("back");
    write_rollback(&path, "first").unwrap();
    write_rollback(&path, "first").unwrap();
    assert_eq!(write_rollback(&path, "second").unwrap_err().kind(), io::ErrorKind::AlreadyExists);
    assert_eq!(fs::read_to_string(&path).unwrap(), "first");
}
