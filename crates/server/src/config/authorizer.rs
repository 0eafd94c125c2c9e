//! The configs of the authorizer. Apache Kafka's StandardAuthorizer is the only one that is built in.

use ottla_auth::acl::{Policy, parse_super_users};
use ottla_metadata::broker_key;

use super::properties::{Properties, Property};

/// The only value of `authorizer.class.name` besides the empty one.
pub const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const SUPER_USERS: &str = "super.users";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
/// The authorizer's own configs, which are not in Kafka's config table. They are read at the start only.
pub(super) const POLICY_CONFIGS: [&str; 2] = [SUPER_USERS, ALLOW_EVERYONE];

/// The configs of a node that has an authorizer.
#[derive(Clone, Debug)]
pub struct AuthorizerConfig {
    pub policy: Policy,
    /// `early.start.listeners`, if it is set.
    early_listeners: Option<Vec<String>>,
}

impl AuthorizerConfig {
    /// Returns `None` if `authorizer.class.name` is empty or not set.
    pub fn read(properties: &Properties, problems: &mut Vec<String>) -> Option<Self> {
        let mut reject = |property: &Property, why: &str| problems.push(format!("{property}: {why}"));
        let class = properties
            .get(broker_key!("authorizer.class.name").name())
            .filter(|class| !class.value.trim().is_empty())?;
        if class.value.trim() != STANDARD_AUTHORIZER {
            reject(
                class,
                &format!("Java classes cannot be loaded; the only authorizer is {STANDARD_AUTHORIZER}"),
            );
        }
        let super_users = properties
            .get(SUPER_USERS)
            .and_then(|users| parse_super_users(&users.value).inspect_err(|why| reject(users, why)).ok());
        let policy = Policy {
            super_users: super_users.unwrap_or_default(),
            // As in Apache Kafka, every other text means false.
            allow_everyone_if_no_acl_found: properties
                .value(ALLOW_EVERYONE)
                .is_some_and(|value| value.trim().eq_ignore_ascii_case("true")),
        };
        let names = |list: &str| list.split(',').map(|name| name.trim().to_ascii_uppercase()).collect();
        Some(Self {
            policy,
            early_listeners: properties.value(broker_key!("early.start.listeners").name()).map(names),
        })
    }

    /// Returns whether a controller listener serves super users before the ACLs are loaded. By default all do, because
    /// the ACLs cannot be loaded until the quorum has formed.
    pub fn starts_early(&self, controller_listener: &str) -> bool {
        self.early_listeners.as_ref().is_none_or(|names| names.iter().any(|name| name == controller_listener))
    }
}
