//! The directory store.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use ottla_store::{Store, StoreConfig, StoreErrorKind};

use crate::contract;

fn open(root: &Path) -> Result<Arc<dyn Store>, String> {
    let url = format!("file://{}", root.display());
    StoreConfig::from_properties([("remote.storage.url", url)]).unwrap().unwrap().open()
}

fn is_empty(directory: &Path) -> bool {
    fs::read_dir(directory).unwrap().next().is_none()
}

#[tokio::test]
async fn directory_store_keeps_the_contract_and_leaves_nothing_behind() {
    let home = tempfile::tempdir().unwrap();
    let root = home.path().join("new/root");
    let store = open(&root).unwrap();
    store.create().await.unwrap();
    contract::check(&*store).await;
    assert!(is_empty(&root));
}

#[tokio::test]
async fn missing_root_is_unavailable_and_is_not_created_by_open_or_by_a_call() {
    let home = tempfile::tempdir().unwrap();
    let root = home.path().join("root");
    let store = open(&root).unwrap();
    for error in contract::check_failing(&*store, StoreErrorKind::Unavailable).await {
        assert!(error.cause.ends_with("does not exist; is its file system mounted?"), "{error}");
    }
    assert!(is_empty(home.path()));
    fs::create_dir(&root).unwrap();
    store.put("a/b", "x".into()).await.unwrap();
    store.create().await.unwrap();
    assert_eq!(store.get("a/b", None).await.unwrap(), "x");
}

#[test]
fn root_that_is_a_file_or_below_one_cannot_be_opened() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for root in [file.path(), &file.path().join("below")] {
        assert!(open(root).unwrap_err().starts_with("cannot open the store file://"));
    }
}

#[tokio::test]
async fn staging_files_of_a_crash_are_hidden_and_deleted_with_their_object() {
    let root = tempfile::tempdir().unwrap();
    let store = open(root.path()).unwrap();
    fs::create_dir_all(root.path().join("t/0")).unwrap();
    for name in ["t/0/a#1", "t/0/a#17", "t/0/ab#1"] {
        fs::write(root.path().join(name), "partial").unwrap();
    }
    store.put("t/0/a", "x".into()).await.unwrap();
    assert_eq!(store.list("").await.unwrap(), [("t/0/a".to_owned(), 1)]);
    store.delete("t/0/a").await.unwrap();
    assert_eq!(fs::read_dir(root.path().join("t/0")).unwrap().count(), 1);
    store.delete("t/0/ab").await.unwrap();
    assert!(is_empty(root.path()));
}

#[tokio::test]
async fn put_succeeds_while_its_key_and_its_directories_are_deleted() {
    let root = tempfile::tempdir().unwrap();
    let (writer, deleter) = (open(root.path()).unwrap(), open(root.path()).unwrap());
    let writes = async {
        for _ in 0..100 {
            writer.put("a/b/c/d/object", "x".into()).await.unwrap();
            writer.delete("a/b/c/d/object").await.unwrap();
        }
    };
    let deletions = async {
        loop {
            deleter.delete("a/b/c/d/other").await.unwrap();
            deleter.delete("a/b/c/d/object").await.unwrap();
        }
    };
    tokio::select! { () = writes => (), () = deletions => () }
}

#[tokio::test]
async fn key_cannot_leave_the_root_or_name_a_staging_file() {
    let home = tempfile::tempdir().unwrap();
    let store = open(&home.path().join("root")).unwrap();
    store.create().await.unwrap();
    let absolute = home.path().join("outside").display().to_string();
    for key in ["../outside", &absolute, "a//b", "a/", "", "a#1"] {
        store.put(key, "x".into()).await.unwrap_err();
        store.delete(key).await.unwrap_err();
    }
    store.list("../").await.unwrap_err();
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 1);
}

#[tokio::test]
async fn list_skips_a_file_whose_name_is_no_valid_key() {
    let root = tempfile::tempdir().unwrap();
    for name in ["a", "Icon\r"] {
        fs::write(root.path().join(name), "x").unwrap();
    }
    assert_eq!(open(root.path()).unwrap().list("").await.unwrap(), [("a".to_owned(), 1)]);
}

#[tokio::test]
async fn staging_files_of_an_interrupted_upload_are_deleted_from_a_large_directory() {
    let root = tempfile::tempdir().unwrap();
    for index in 0..100 {
        for name in [format!("interrupted#{index}"), format!("other-{index}")] {
            fs::write(root.path().join(name), "x").unwrap();
        }
    }
    open(root.path()).unwrap().delete("interrupted").await.unwrap();
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 100);
}
