use ottla_commands::internals::lines;
use ottla_protocol::api::api_versions::ApiVersion;

#[test]
fn versions_of_older_and_newer_brokers_are_marked() {
    let apis = [(1, 0, 3), (2, 90, 99), (3, 5, 5), (999, 0, 1), (20002, 0, 0)];
    let lines = lines(&apis.map(|(api_key, min_version, max_version)| ApiVersion {
        api_key,
        min_version,
        max_version,
    }));
    let expected = [
        "Produce(0): UNSUPPORTED",
        "Fetch(1): 0 to 3 [unusable: node too old]",
        "ListOffsets(2): 90 to 99 [unusable: node too new]",
        "Metadata(3): 5 [usable: 5]",
    ];
    assert_eq!(lines[..4], expected);
    assert_eq!(lines.last().unwrap(), "UNKNOWN(999): 0 to 1");
}
