use ottla_commands::internals::level;

#[test]
fn feature_level_needs_a_name_and_a_non_negative_number() {
    assert_eq!(level("metadata.version=25"), Ok(("metadata.version".into(), 25)));
    for named in ["metadata.version=4.4-IV2", "metadata.version=4.4"] {
        assert_eq!(level(named), Ok(("metadata.version".into(), 33)));
    }
    for wrong in
        ["metadata.version", "metadata.version=9.9", "share.version=4.4", "=1", "a=-1", "a=x", "a=99999"]
    {
        assert!(level(wrong).is_err(), "{wrong}");
    }
}
