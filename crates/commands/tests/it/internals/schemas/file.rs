use ottla_commands::internals::reference;

#[test]
fn reference_may_have_a_url_as_its_name_and_a_context_in_its_subject() {
    let parsed = |text| reference(text).map(|it| format!("{} {} {}", it.name, it.subject, it.version));
    assert_eq!(parsed("http://x/a?v=1=:.eu:a:2").unwrap(), "http://x/a?v=1 :.eu:a 2");
    assert_eq!(parsed("a.proto=:.eu:a").unwrap(), "a.proto :.eu:a -1");
    assert!(["a", "=a:1", "a=:1", "a=b:0"].into_iter().all(|text| parsed(text).is_err()));
}
