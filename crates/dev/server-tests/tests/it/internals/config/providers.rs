use ottla_server::config::Properties;
use ottla_server::internals::{Reference, Unresolved, resolve};

/// Returns the resolved properties, the warnings and the problems.
fn resolved(text: &str) -> (Properties, Vec<String>, Vec<String>) {
    let declared = "config.providers=dir\n\
         config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider";
    let mut properties = Properties::parse("f", &format!("{text}\n{declared}")).unwrap();
    let mut warnings = Vec::new();
    let Unresolved { problems, if_secured } = resolve(&mut properties, &mut warnings);
    warnings.extend(if_secured.iter().map(Reference::warning));
    (properties, warnings, problems)
}

#[test]
fn unresolved_reference_is_an_error_only_in_a_config_with_an_effect() {
    for (name, is_error) in [
        ("broker.rack", true),
        ("authorizer.class.name", true),
        ("listener.name.a.max.connections", true),
        ("listener.name.a.ssl.key.password", false),
        ("sasl.login.read.timeout.ms", false),
        ("plugin.token", false),
    ] {
        let (properties, warnings, problems) = resolved(&format!("{name}=${{dir:/nowhere:x}}"));
        assert_eq!((problems.len(), warnings.len()), if is_error { (1, 0) } else { (0, 1) }, "{name}");
        assert_eq!(properties.get(name).is_some(), is_error, "{name}");
        let message = [warnings, problems].concat().remove(0);
        assert!(message.contains(name) && message.contains("cannot read /nowhere/x"), "{message}");
    }
}

#[test]
fn path_that_exists_only_in_utf8_is_read_with_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("zürich"), "a").unwrap();
    let (properties, warnings, _) =
        resolved(&format!("broker.rack=${{dir:{}:zÃ¼rich}}", dir.path().display()));
    assert_eq!((properties.value("broker.rack"), warnings.len()), (Some("a"), 1));
}
