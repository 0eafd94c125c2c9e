//! The checksums of uploads. The black-box suite `object_stores` checks that real servers verify them.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use ottla_store::{PART_BYTES, StoreConfig, StoreErrorKind};

use crate::bucket::{open, try_open};
use crate::contract::{pattern, sequential_pattern};
use crate::imitation::{Imitation, Reaction, scale_clock};

#[tokio::test]
async fn upload_has_the_checksum_of_its_cloud_unless_that_is_turned_off() {
    // The check values of CRC-64/NVME and CRC-32C are ae8b14860a799888 and e3069283.
    for (scheme, name, value) in [
        ("s3", "x-amz-checksum-crc64nvme", "rosUhgp5mIg="),
        ("gs", "x-goog-hash", "crc32c=4waSgw=="),
        ("az", "x-ms-content-crc64", "iJh5CoYUi64="),
    ] {
        let server = Imitation::start(|_| Reaction::Serve);
        for options in [&[][..], &[("checksum_algorithm", "none")]] {
            try_open(scheme, server.address, options).unwrap().put("a", "123456789".into()).await.unwrap();
        }
        let heads = server.heads.borrow();
        let values = Vec::from_iter(heads.iter().map(|head| head.headers.get(name).map(String::as_str)));
        assert_eq!(values, [Some(value), None], "{scheme}");
    }
}

#[tokio::test]
async fn object_that_is_damaged_on_its_way_is_not_stored() {
    for scheme in ["s3", "gs"] {
        let server = Imitation::start(|_| Reaction::Flip);
        let error = open(scheme, server.address).put("a", "x".into()).await.unwrap_err();
        assert!(error.kind == StoreErrorKind::Unavailable && error.cause.ends_with("BadDigest"), "{error}");
        assert!(server.objects.lock().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn part_that_is_damaged_on_its_way_is_sent_again() {
    scale_clock();
    for scheme in ["s3", "gs"] {
        let is_first = AtomicBool::new(true);
        let server = Imitation::start(move |head| match head.part {
            Some(2) if is_first.swap(false, SeqCst) => Reaction::Flip,
            _ => Reaction::Serve,
        });
        let size = PART_BYTES as u64 + 1;
        open(scheme, server.address).put_parts("a", size, &sequential_pattern()).await.unwrap();
        let expected = pattern(0..size).await.unwrap();
        assert!(server.objects.lock()["a"] == expected, "{scheme}");
    }
}

#[tokio::test]
async fn error_of_a_server_without_checksums_names_the_option() {
    let server = Imitation::start(|_| Reaction::Reject(400, "InvalidArgument"));
    for (algorithm, is_named) in [("crc64nvme", true), ("none", false)] {
        let store = try_open("s3", server.address, &[("checksum_algorithm", algorithm)]).unwrap();
        let error = store.put("a", "x".into()).await.unwrap_err();
        assert_eq!(error.cause.contains("checksum_algorithm"), is_named, "{error}");
    }
}

#[tokio::test]
async fn plugin_form_sends_a_checksum_unless_its_config_turns_it_off() {
    let server = Imitation::start(|_| Reaction::Serve);
    let endpoint = format!("http://{}", server.address);
    for (value, expected) in [("", &["crc64nvme"][..]), ("true", &["sha256"]), ("false", &[])] {
        let properties = [
            ("remote.log.storage.manager.class.name", "io.aiven.kafka.tieredstorage.RemoteStorageManager"),
            ("rsm.config.storage.backend.class", "io.aiven.kafka.tieredstorage.storage.s3.S3Storage"),
            ("rsm.config.storage.s3.bucket.name", "bucket"),
            ("rsm.config.storage.s3.endpoint.url", &endpoint),
            ("rsm.config.storage.aws.access.key.id", "id"),
            ("rsm.config.storage.aws.secret.access.key", "secret"),
            ("rsm.config.storage.aws.checksum.check.enabled", value),
        ];
        let store = StoreConfig::from_properties(properties).unwrap().unwrap().open().unwrap();
        store.put("a", "x".into()).await.unwrap();
        let head = server.heads.borrow().last().unwrap().clone();
        let algorithms = head.headers.keys().filter_map(|name| name.strip_prefix("x-amz-checksum-"));
        assert_eq!(Vec::from_iter(algorithms), expected);
    }
}
