use std::time::Duration;

use ottla_server::config::{ServerConfig, TieringConfig, load};

const ENABLED: &str = "remote.log.storage.system.enable=true";
const DIRECTORY: &str = "remote.storage.url=file:///tier";
const PLUGIN: &str = "remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager \
    rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage \
    rsm.config.storage.root=/bucket rsm.config.key.prefix=tier/ rsm.config.chunk.size=65536";

/// Loads the built-in properties with overrides that are separated by spaces.
fn loaded(overrides: &[&str]) -> Result<(ServerConfig, Vec<String>), String> {
    let overrides: Vec<String> = overrides.join(" ").split_whitespace().map(str::to_owned).collect();
    load(None, &overrides).map_err(|error| error.to_string())
}

#[test]
fn metadata_topic_follows_the_offsets_topic_by_default() {
    for (factor, min_isr) in [(1, 1), (3, 2)] {
        let offsets = format!("offsets.topic.replication.factor={factor}");
        let (config, warnings) = loaded(&[ENABLED, DIRECTORY, &offsets]).unwrap();
        let expected = TieringConfig {
            task_interval: Duration::from_secs(30),
            backoff: Duration::from_millis(500),
            backoff_max: Duration::from_secs(30),
            backup_interval: None,
            metadata_partitions: 50,
            metadata_replication_factor: factor,
            metadata_min_isr: min_isr,
        };
        assert_eq!((config.tiering, warnings), (Some(expected), vec![]));
    }
}

#[test]
fn plugin_configs_warn_only_if_they_are_ignored() {
    let topic = "remote.log.metadata.manager.impl.prefix=m. m.remote.log.metadata.topic.num.partitions=3";
    let (config, warnings) =
        loaded(&[ENABLED, PLUGIN, topic, "rsm.config.fetch.chunk.cache.size=1"]).unwrap();
    assert_eq!(config.store.unwrap().to_string(), "file:///bucket/tier");
    assert_eq!(config.tiering.unwrap().metadata_partitions, 3);
    assert_eq!(warnings, ["--override: rsm.config.fetch.chunk.cache.size is not supported and is ignored"]);
}

#[test]
fn broker_with_tiering_does_not_start_without_a_usable_store_or_metadata() {
    let unresolved = "config.providers=dir rsm.config.key.prefix=${dir:/nowhere:x} \
        config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider";
    for (overrides, words) in [
        (&[ENABLED][..], "needs a store; set remote.storage.url"),
        (&[ENABLED, PLUGIN, DIRECTORY], "--override: remote.storage.url: cannot be combined with"),
        (&[ENABLED, PLUGIN, unresolved], "cannot read /nowhere/x"),
        (&[ENABLED, DIRECTORY, "remote.log.metadata.manager.class.name=x.Own"], "x.Own: Java classes"),
        (&[ENABLED, DIRECTORY, "rlmm.config.remote.log.metadata.topic.min.isr=0"], "min.isr=0: must be"),
    ] {
        let error = loaded(overrides).unwrap_err();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn remote_replication_needs_a_store_but_no_tiering() {
    let (config, warnings) = loaded(&[DIRECTORY, "log.remote.replication.enable=true"]).unwrap();
    assert!(config.used_store().is_some() && config.tiering.is_none() && warnings.is_empty(), "{warnings:?}");
    for store in ["", PLUGIN] {
        let error = loaded(&[store, "log.remote.replication.enable=true"]).unwrap_err();
        assert!(error.contains("remote replication needs a store; set remote.storage.url"), "{error}");
    }
}

#[test]
fn plugin_without_tiering_causes_a_warning() {
    let (config, warnings) = loaded(&[PLUGIN]).unwrap();
    assert!(config.store.is_some() && config.used_store().is_none() && config.tiering.is_none());
    assert!(matches!(&warnings[..], [warning] if warning.contains("does not tier without")), "{warnings:?}");
    let (config, warnings) = loaded(&["remote.log.storage.manager.class.name=x.Own"]).unwrap();
    assert_eq!((config.store.is_none(), warnings.len()), (true, 1));
}

#[test]
fn controller_ignores_the_store_and_tiering() {
    let controller = "process.roles=controller listeners=CONTROLLER://:9093";
    let (config, warnings) = loaded(&[controller, ENABLED, PLUGIN, DIRECTORY]).unwrap();
    assert!(config.store.is_none() && config.tiering.is_none() && warnings.is_empty(), "{warnings:?}");
}

#[test]
fn secrets_of_the_store_are_never_shown() {
    let keys = "remote.storage.option.access_key_id=hunter1 remote.storage.option.secret_access_key=hunter2";
    let store = "remote.storage.url=s3://bucket remote.storage.endpoint=http://127.0.0.1:1";
    let (config, warnings) = loaded(&[ENABLED, store, keys]).unwrap();
    let mut shown = format!("{warnings:?} {:?} {:?}", config.store, config.layers().describe_node());
    for wrong in ["remote.storage.url=s3://a:hunter3@bucket", "rsm.config.storage.azure.sas.token:hunter4"] {
        shown += &loaded(&[ENABLED, store, keys, wrong]).unwrap_err();
    }
    assert!(!shown.contains("hunter"), "{shown}");
}
