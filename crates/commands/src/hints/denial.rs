//! Names the principal, the resource and the missing ACL when a consumer is denied.

use anyhow::anyhow;
use ottla_admin::selection::Selection;
use ottla_auth::{LoginModule, SecurityProtocol};
use ottla_client::{ClientConfig, Error};
use ottla_model::ErrorCode::{GroupAuthorizationFailed, TopicAuthorizationFailed};

/// Rewrites an authorization error of a consumer of `topics`. Returns any other error unchanged.
pub fn of_consumer(error: anyhow::Error, topics: &[Selection]) -> anyhow::Error {
    let cause = match error.downcast_ref() {
        Some(ottla_admin::Error::Client(cause) | ottla_admin::Error::Partition(_, cause)) => Some(cause),
        _ => error.downcast_ref::<Error>(),
    };
    let (Some(code), Some(config)) = (cause.and_then(Error::code), super::CONFIG.get()) else { return error };
    let quoted = |name: &str| shlex::try_quote(name).map_or_else(|_| name.to_owned(), Into::into);
    let (resource, options) = match code {
        GroupAuthorizationFailed => {
            let group = config.text("group.id");
            (format!("group {group}"), format!("-o read --group {}", quoted(group)))
        }
        TopicAuthorizationFailed => {
            let topic = denied_topic(&format!("{error:#}"), topics);
            (format!("topic {topic}"), format!("--consumer --topic {}", quoted(&topic)))
        }
        _ => return error,
    };
    let principal = user(config).map(|user| format!("User:{user}"));
    anyhow!(
        "{} is denied READ on {resource}: {code}; an administrator adds the ACL with `ottla acls add {} {options}`",
        principal.as_deref().unwrap_or("this client's principal"),
        principal.as_deref().map_or("PRINCIPAL".to_owned(), quoted),
    )
}

/// Returns the topic that an error message ends in before its code, as `orders` or as `orders-0`.
fn denied_topic(message: &str, topics: &[Selection]) -> String {
    let named = message.rsplit_once(": ").and_then(|(subject, _)| subject.rsplit(' ').next());
    let is_selected = |name: &&str| topics.iter().any(|it| it.topic == *name);
    let of_partition =
        named.and_then(|name| name.rsplit_once('-')).filter(|(_, at)| at.parse::<u32>().is_ok());
    let topic = named.filter(is_selected).or(of_partition.map(|(topic, _)| topic)).or(named);
    match (topic, topics) {
        (Some(topic), _) => topic.to_owned(),
        (None, [only]) => only.topic.clone(),
        (None, _) => "TOPIC".to_owned(),
    }
}

/// Returns the user's name, unless the broker derives it from a certificate, a token or a Kerberos principal.
fn user(config: &ClientConfig) -> Option<String> {
    match config.security_protocol() {
        SecurityProtocol::Plaintext => return Some("ANONYMOUS".to_owned()),
        SecurityProtocol::Ssl => return None,
        _ if matches!(config.text("sasl.mechanism"), "GSSAPI" | "OAUTHBEARER") => return None,
        _ => {}
    }
    let Ok(module) = LoginModule::parse(config.text("sasl.jaas.config")) else {
        return Some(config.text("sasl.username").to_owned()).filter(|name| !name.is_empty());
    };
    let is_token = module.option("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    module.option("username").filter(|_| !is_token).map(str::to_owned)
}
