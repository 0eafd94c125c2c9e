use ottla_server::internals::Series;

#[test]
fn group_that_does_not_fit_is_omitted_and_leaves_room_for_others() {
    let mut series = Series::default();
    assert!(!series.has_room(2_000, &"g".repeat(32_000), "t"));
    assert!(series.has_room(200_000, "g", "t"));
    assert_eq!(series.omitted, 2_000);
}
