use ottla_server::internals::is_exempt;

#[test]
fn only_the_client_ids_of_registries_and_mirrors_are_exempt() {
    assert!(is_exempt("ottla-registry") && is_exempt("mirror-eu-broker-west-broker-3"));
    assert!(!is_exempt("mirror-maker-broker-app") && !is_exempt("ottla"));
}
