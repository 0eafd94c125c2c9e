//! The configs, and the mistakes that users make with them.

use super::*;

fn load(lines: &str) -> Result<(Config, Vec<String>)> {
    let text = format!("iceberg.topics=a.*\nremote.storage.url=file:///lake\n{lines}");
    Config::load(
        ottla_model::properties::parse(&text).unwrap().into_iter().map(|it| (it.name, it.value)).collect(),
    )
}

#[test]
fn topic_with_dots_overrides_single_configs() {
    let (config, warnings) =
        load("iceberg.invalid.record.action=Drop \niceberg.topic.a.mode.target.lag.ms=1000").unwrap();
    let of = |topic| (config.of_topic(topic).target_lag.as_secs(), config.of_topic(topic).on_invalid);
    assert_eq!([of("a.mode"), of("a")], [(1, InvalidAction::Drop), (300, InvalidAction::Drop)]);
    assert_eq!(
        (config.buffer_bytes, config.snapshot_retention_ms, warnings.len()),
        (256 << 20, Some(21_600_000), 0)
    );
}

#[test]
fn file_of_an_application_cannot_weaken_the_consumer() {
    let (config, warnings) =
        load("isolation.level=read_uncommitted\nauto.offset.reset=latest\ngroup.id=billing").unwrap();
    assert!(
        FIXED.iter().all(|(name, value)| config.client.text(name) == *value)
            && !config.client.is_set("group.id")
    );
    assert_eq!(warnings.len(), 3);
}

#[test]
fn mistakes_name_their_config_and_no_secret() {
    let rest = |line| {
        format!("iceberg.catalog.type=rest\niceberg.catalog.uri=http://localhost\niceberg.catalog.{line}")
    };
    for (lines, cause) in [
        ("iceberg.mod=key_value", "did you mean iceberg.mode?"),
        ("iceburg.mode=key_value", "unknown config"),
        ("mode=key_value", "did you mean iceberg.mode?"),
        ("iceberg.topic.a.namespace=x", "a topic can override"),
        ("remote.storage.endpont=http://localhost", "unknown config"),
        ("remote.storage.url=", "remote.storage.url: is required"),
        ("iceberg.topics=", "iceberg.topics: is required"),
        ("iceberg.topics=*", "iceberg.topics"),
        ("iceberg.topics=a,b", "separate topics with |"),
        ("iceberg.topic.a.mode=value_schema_latest", "needs schema.registry.url"),
        (
            "iceberg.topic.a.target.lag.ms=999",
            "iceberg.topic.a.target.lag.ms: must be a number of at least 1000",
        ),
        ("iceberg.buffer.bytes=256", "at least 1024"),
        ("iceberg.namespace=../other", "iceberg.namespace"),
        ("iceberg.catalog.uri=http://localhost", "needs iceberg.catalog.type=rest"),
        (&rest("uri=https://me:hunter2@localhost"), "without credentials"),
        (&rest("token=Bearer hunter2"), "without spaces"),
        (&rest("token=${env:TOKEN}"), "config.providers"),
        (&rest("signing-name=glue"), "needs iceberg.catalog.signing-region"),
    ] {
        let error = load(lines).err().expect(lines).to_string();
        assert!(error.contains(cause) && !error.contains("hunter2"), "{lines}: {error}");
    }
}

#[test]
fn reference_lists_every_config() {
    let page = include_str!("../../../../docs/operations/iceberg-reference.md");
    assert_eq!(keys().find(|key| !page.contains(&format!("`{key}`"))), None);
}
