use ottla_auth::acl::Policy;
use ottla_server::config::{AuthorizerConfig, Properties};
use ottla_server::internals::STANDARD_AUTHORIZER;

fn read(text: &str) -> (AuthorizerConfig, Vec<String>) {
    let text = format!("authorizer.class.name={STANDARD_AUTHORIZER}\n{text}");
    let mut problems = Vec::new();
    (AuthorizerConfig::read(&Properties::parse("f", &text).unwrap(), &mut problems).unwrap(), problems)
}

#[test]
fn defaults_deny_and_start_controller_listeners_early() {
    let (config, problems) = read("allow.everyone.if.no.acl.found=yes");
    assert!(problems.is_empty() && config.policy == Policy::default() && config.starts_early("CONTROLLER"));
}

#[test]
fn given_values_are_read_as_in_kafka() {
    let (config, _) = read(
        "super.users=User:a; User:b\nallow.everyone.if.no.acl.found=TRUE \nearly.start.listeners=x, quorum",
    );
    assert_eq!(config.policy.super_users, ["User:a", "User:b"]);
    assert!(config.policy.allow_everyone_if_no_acl_found);
    assert!(config.starts_early("QUORUM") && !config.starts_early("CONTROLLER"));
}

#[test]
fn super_user_without_a_type_stops_the_start() {
    let expected = "f, line 2: super.users=admin: expected a string in format principalType:principalName but got \
         admin";
    assert_eq!(read("super.users=admin").1, [expected]);
}
