use ottla_commands::internals::Filter;

#[test]
fn rules_choose_partitions() {
    let matching = |rule: &str| {
        let filter = Filter::parse(rule).unwrap();
        (0..5).filter(|partition| filter.matches("one", *partition).unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(matching("one"), [0, 1, 2, 3, 4]);
    assert_eq!(matching(":2"), [2]);
    assert_eq!(matching("o.*:1-3"), [1, 2]);
    assert_eq!(matching("one:3-"), [3, 4]);
    assert_eq!(matching(":-2"), [0, 1]);
    assert!(matching("two").is_empty());
    assert!(Filter::parse("one:x").is_err_and(|error| error.ends_with("Invalid rule specification: one:x")));
}
