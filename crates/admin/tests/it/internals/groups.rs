use ottla_admin::groups::is_consumer_group;
use ottla_client::admin::GroupListing;

#[test]
fn consumer_groups_are_filtered_by_state_and_type() {
    let matches = |[kind, protocol, state]: [&str; 3], states: &[&str], types: &[&str]| {
        let (kind, protocol, state) = (kind.into(), protocol.into(), state.into());
        is_consumer_group(&GroupListing { id: "g".into(), kind, protocol, state }, states, types)
    };
    assert!(matches(["classic", "", "Empty"], &[], &[]));
    assert!(matches(["consumer", "consumer", "Stable"], &["Empty", "Stable"], &["Consumer"]));
    assert!(!matches(["consumer", "consumer", "Stable"], &["Empty"], &[]));
    assert!(!matches(["consumer", "consumer", "Stable"], &[], &["Classic"]));
    assert!(!matches(["classic", "connect", "Stable"], &[], &[]));
    assert!(!matches(["share", "share", "Stable"], &[], &[]));
    let of_an_old_broker = ["", "consumer", "Stable"];
    assert!(matches(of_an_old_broker, &[], &[]) && matches(of_an_old_broker, &[], &["Classic"]));
    assert!(!matches(of_an_old_broker, &[], &["Consumer"]));
}
