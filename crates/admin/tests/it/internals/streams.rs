use ottla_admin::streams::has_internal_name;

#[test]
fn internal_names_have_the_group_id_and_a_known_suffix() {
    for (topic, expected) in [
        ("app-counts-changelog", true),
        ("app-by-word-repartition", true),
        ("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic", true),
        ("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-x-topic", false),
        ("app2-counts-changelog", false),
        ("other-counts-changelog", false),
        ("app-orders", false),
    ] {
        assert_eq!(has_internal_name("app", topic), expected, "{topic}");
    }
}
