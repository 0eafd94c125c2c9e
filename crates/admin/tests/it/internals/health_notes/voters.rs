use ottla_admin::internals::{ADVERTISED, LISTENER_NAMES, LISTENERS, endpoint};

#[test]
fn endpoint_is_the_advertised_one_or_else_the_bound_one() {
    let of = |advertised: &str, host| {
        let configs =
            [(LISTENER_NAMES, "C,D"), (LISTENERS, "A://:1, C://0.0.0.0:2"), (ADVERTISED, advertised)];
        endpoint(&configs.map(|(name, value)| (name.into(), value.into())).into(), host)
    };
    assert_eq!(of("A://a:1,C://c:3", "a").unwrap(), "C://c:3");
    assert_eq!(of("A://a:1", "a").unwrap(), "C://a:2");
    assert_eq!(of("", "$(a)"), None);
}
