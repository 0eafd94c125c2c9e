//! The configs that make the brokers act with their own rights: dead letters and the balancer.
//!
//! The sender of a change needs the right to do what the brokers would then do, unlike in Apache Kafka. Stored values
//! are not checked again.

use ottla_auth::acl::{Operation, ResourceType};
use ottla_controller::is_balancer_config;
use ottla_coordinator::group::StartOffsets;
use ottla_metadata::{ConfigResource, MetadataImage};
use ottla_model::{ConfigResourceType, ErrorCode};
use ottla_protocol::Str;

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::broker::Broker;
use crate::broker::context::internal_topics::SHARE_GROUP_STATE;
use crate::broker::share_leader::flaw_of_dead_letter_topic;

const LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const COPIES: &str = "errors.deadletterqueue.copy.record.enable";

/// A request's change of one resource.
pub struct Change<'a> {
    pub resource: (i8, Str),
    pub set: Vec<(&'a str, &'a str)>,
    /// The configs that are set or deleted, or `None` for all.
    pub replaced: Option<Vec<&'a str>>,
}

/// Rejects a change that sets a group's dead-letter topic to a name that is not allowed. The required prefix may be set
/// in the brokers' own files, so only a broker checks this, and not a controller.
fn check_letter_topic(
    broker: &Broker,
    context: &RequestContext,
    change: &Change<'_>,
) -> Result<(), (ErrorCode, String)> {
    let (kind, group) = (ConfigResourceType::Group, &change.resource.1);
    let named = change.set.iter().rfind(|it| it.0 == LETTER_TOPIC).map(|it| parsed(it.1));
    let is_checked = ConfigResourceType::from_number(change.resource.0) == Some(kind)
        && broker.context.config.roles.broker
        && !context.is_forwarded;
    let Some(topic) = named.filter(|it| is_checked && !it.is_empty()) else { return Ok(()) };
    let image = broker.image().clone();
    let is_stored = image.configs.group(group).get(LETTER_TOPIC).is_some_and(|it| parsed(it) == topic);
    match flaw_of_dead_letter_topic(&broker.context.layers_of(&image), topic).filter(|_| !is_stored) {
        Some(flaw) => Err((ErrorCode::InvalidConfig, format!("{LETTER_TOPIC}: {flaw}"))),
        None => Ok(()),
    }
}

/// Returns the error and the message with which a change is refused.
pub async fn check(
    broker: &Broker,
    context: &RequestContext,
    change: Change<'_>,
) -> Result<(), (ErrorCode, String)> {
    check_letter_topic(broker, context, &change)?;
    let (access, (kind, name)) = (Access::new(broker, context), &change.resource);
    let Some(kind) = ConfigResourceType::from_number(*kind).filter(|_| access.is_enabled()) else {
        return Ok(());
    };
    let image = broker.image().clone();
    let stored = image.configs.of(&ConfigResource::new(kind, name));
    let before = |name: &str| stored.get(name).map_or("", |it| parsed(it));
    let is_replaced = |name: &str| change.replaced.as_ref().is_none_or(|all| all.contains(&name));
    let set = |name: &str| change.set.iter().rfind(|it| it.0 == name).map(|it| parsed(it.1));
    let after = |name: &str| set(name).unwrap_or(if is_replaced(name) { "" } else { before(name) });
    if kind == ConfigResourceType::Broker {
        let named = change.replaced.iter().flatten().copied().chain(change.set.iter().map(|it| it.0));
        let mut names = named.chain(stored.keys().map(|it| &**it)).filter(|it| is_balancer_config(it));
        if names.any(|it| is_replaced(it) && set(it) != Some(before(it)))
            && !access.allows_cluster(Operation::Alter)
        {
            let message = "The balancer moves replicas, so you need ALTER on the cluster.";
            return Err((ErrorCode::ClusterAuthorizationFailed, message.to_owned()));
        }
    }
    let is_on = |value: &str| value.eq_ignore_ascii_case("true");
    let is_changed = set(LETTER_TOPIC).is_some_and(|it| it != before(LETTER_TOPIC))
        || set(COPIES).is_some_and(is_on) && !is_on(before(COPIES));
    if kind != ConfigResourceType::Group || !is_changed {
        return Ok(());
    }
    let refused = |right: &str| Err((ErrorCode::TopicAuthorizationFailed, format!("You need {right}.")));
    let topic = after(LETTER_TOPIC);
    if !topic.is_empty() && !access.allows_topic(Operation::Write, topic) {
        return refused("WRITE on the dead-letter topic");
    } else if !topic.is_empty() && image.topics.by_name(topic).is_none() && !may_create(access, topic) {
        return refused("CREATE on the dead-letter topic, which does not exist");
    }
    // A concurrent request may name the topic, so copying is checked also without one.
    let copies = is_on(after(COPIES)) && !(topic.is_empty() && is_on(before(COPIES)));
    // Only a broker can ask for a group's state, and the one that has forwarded the request has done so.
    match copies && !context.is_forwarded && reads_forbidden_topic(broker, &image, access, name).await? {
        true => refused("READ on each topic of the group, whose records the dead letters would copy"),
        false => Ok(()),
    }
}

/// Trims a value as the parser of configs does, which includes control characters.
fn parsed(value: &str) -> &str {
    value.trim_matches(|it: char| it <= ' ')
}

/// Returns whether the sender may create a topic. CREATE on the cluster covers every topic that no ACL denies.
fn may_create(access: Access<'_>, topic: &str) -> bool {
    let has_general_grant = access.quiet().allows_cluster(Operation::Create)
        && !access.is_denied(Operation::Create, ResourceType::Topic, topic);
    has_general_grant || access.allows_topic(Operation::Create, topic)
}

/// Returns whether the group has state in a topic that the sender may not read.
async fn reads_forbidden_topic(
    broker: &Broker,
    image: &MetadataImage,
    access: Access<'_>,
    group: &Str,
) -> Result<bool, (ErrorCode, String)> {
    let forbidden = image.topics.iter().filter(|it| !access.quiet().allows_topic(Operation::Read, &it.name));
    let forbidden: StartOffsets =
        forbidden.map(|it| (it.id, it.partitions.keys().map(|index| (*index, -1)).collect())).collect();
    if forbidden.is_empty() || image.topics.by_name(SHARE_GROUP_STATE).is_none() {
        return Ok(false);
    }
    let unknown = |remedy| {
        (ErrorCode::CoordinatorNotAvailable, format!("Cannot check which topics the group reads; {remedy}."))
    };
    if !broker.context.config.roles.broker {
        return Err(unknown("send the request to a broker"));
    }
    let summaries = broker.share_groups.summaries(group, &forbidden).await;
    let summaries: Result<Vec<_>, _> = summaries.into_values().collect();
    Ok(summaries
        .map_err(|_| unknown("try again"))?
        .iter()
        .any(|it| it.start_offset >= 0 || it.state_epoch > 0))
}
