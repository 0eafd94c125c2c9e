//! What a node adds to `cluster health`. It omits the topics and groups that the sender may not describe.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_auth::acl::Operation::{Describe, DescribeConfigs};
use ottla_auth::acl::{GROUP_PREFIX, PermissionType};

use ottla_metadata::topic_policies::{self, TopicPolicies};
use ottla_metadata::{ConfigResource, MetadataImage};
use ottla_model::NodeId;
use ottla_protocol::api::diagnose::NodeFinding;
use tokio::time::{Instant, timeout, timeout_at};

use crate::api::access::Access;
use crate::broker::Broker;
use crate::broker::context::notices::Subject;
use crate::broker::partition::PartitionHandle;
use crate::findings::{Finding, Severity, of_node};
use crate::roles::Node;

/// How long a finding waits for another node or thread. The check must end although those fail.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The most findings of one kind.
const NAMED_MAX: usize = 5;

pub async fn collect(node: &Node, access: Access<'_>) -> Vec<NodeFinding> {
    let (broker, image, id) = (node.broker(), node.metadata().image(), node.id());
    let (config, mut findings) = (&broker.context.config, Vec::<NodeFinding>::new());
    let mut add = |kind: &'static str, is_problem, message: String| {
        if findings.iter().filter(|it| *it.kind == *kind).count() < NAMED_MAX {
            findings.push(NodeFinding { kind: kind.into(), is_problem, message: message.into() });
        }
    };
    let quorum = timeout(WAIT_MAX, node.controller().quorum_status()).await.ok().and_then(Result::ok);
    for Finding { kind, severity, message } in of_node(node, quorum.as_ref()) {
        add(kind, severity != Severity::Note, message);
    }
    if !config.roles.broker {
        return findings;
    }
    for (subject, message) in broker.context.notices.all() {
        if matches!(subject, Subject::DeadLetters { group, .. } if access.allows_group(DescribeConfigs, &group))
        {
            add("dead_letters", false, message);
        }
    }
    for message in timeout(WAIT_MAX, hindered_replicas(broker, access)).await.unwrap_or_default() {
        add("replica", false, message);
    }
    let reads_groups = node.security().token_rules().iter().any(|(_, it)| it.groups.is_some());
    if !reads_groups && denies_groups(&image) {
        let message = format!(
            "ACLs deny access to a Group: principal, but no listener of broker {id} reads groups, so they have no \
             effect there; set sasl.oauthbearer.groups.claim.name"
        );
        add("group_denials", false, message);
    }
    let defaults = image.configs.of(&ConfigResource::default_broker());
    if defaults.keys().any(|name| name.starts_with(topic_policies::PREFIX))
        && access.allows_cluster(DescribeConfigs)
    {
        let mut policies = TopicPolicies::default();
        policies.update(defaults.iter().map(|(name, value)| (&**name, &**value)));
        for defect in policies.defects() {
            let remedy = "correct or delete it with `ottla configs`";
            add(
                "topic_policy",
                false,
                format!("{defect}; the policy rejects all that it governs, so {remedy}"),
            );
        }
        for message in
            timeout(WAIT_MAX, broker.share_leader.rejected_dead_letter_topics()).await.unwrap_or_default()
        {
            add("dead_letter_policy", false, message);
        }
    }
    stopped_share_partitions(broker, &image, access)
        .await
        .into_iter()
        .for_each(|it| add("share_partition", false, it));
    findings
}

fn denies_groups(image: &MetadataImage) -> bool {
    let denials = image.acls.iter().filter(|(_, it)| it.permission_type == PermissionType::Deny.id());
    denials.into_iter().any(|(_, it)| it.principal.starts_with(GROUP_PREFIX))
}

/// Describes why replicas stay out of the ISR, or reject producers.
async fn hindered_replicas(broker: &Broker, access: Access<'_>) -> Vec<String> {
    let table = broker.partitions.table();
    let id = broker.context.node_id;
    let mut messages = Vec::new();
    let is_suspect = |it: &&Arc<PartitionHandle>| {
        it.view().outdated().is_some()
            || it.view().needs_repair()
            || !it.replicas.load().in_sync.contains(&id)
    };
    let suspects =
        table.partitions().filter(is_suspect).filter(|it| access.allows_topic(Describe, &it.name.topic));
    for handle in Vec::from_iter(suspects) {
        let name = &handle.name;
        messages.extend(describe_outdated(handle, id));
        let found = handle.run(|it| Ok((it.lacks_room, it.log.delays_producers()))).await;
        let (lacks_room, delays_producers) = found.unwrap_or_default();
        if lacks_room {
            messages.push(format!(
                "{name} on broker {id} does not follow its leader until the disk has room for the records that it \
                 must keep aside"
            ));
        }
        if delays_producers && handle.leadership().leads {
            messages.push(format!(
                "until {name} is repaired on broker {id}, it rejects the idempotent producers that have no batch after \
                 the damage, because it cannot recognise their retries"
            ));
        }
        if messages.len() >= NAMED_MAX {
            break;
        }
    }
    messages
}

/// Describes a replica on broker `id` whose compacted log may have missed tombstones, and what follows from that.
fn describe_outdated(handle: &PartitionHandle, id: NodeId) -> Option<String> {
    let outdated = handle.view().outdated()?;
    let effect = if handle.leadership().leads {
        "it may serve deleted keys; it copies the log again once another replica leads"
    } else if outdated.may_join() {
        "deleted keys can return if it leads or supplies a repair"
    } else {
        "it joins the ISR after it has copied the log again"
    };
    let cause = outdated.cause.map(|it| format!(". The copy has failed: {it}")).unwrap_or_default();
    Some(format!("{} on broker {id} may have missed tombstones, so {effect}{cause}", handle.name))
}

/// Describes the share-partitions that deliver no further records.
async fn stopped_share_partitions(
    broker: &Broker,
    image: &MetadataImage,
    access: Access<'_>,
) -> BTreeSet<String> {
    let (keys, deadline) = (broker.share_leader.with_waiting_records(), Instant::now() + WAIT_MAX);
    let calls = keys.iter().map(|key| timeout_at(deadline, broker.share_leader.waiting(key, deadline)));
    let found = join_all(Vec::from_iter(calls)).await;
    let stopped = keys.iter().zip(found).filter_map(|((group, key), waiting)| {
        let (topic, waiting) = (&image.topics.by_id(key.topic_id)?.name, waiting.ok()??);
        let cause = match (waiting.is_blocked, waiting.is_full) {
            (true, _) if waiting.is_index_full => "is blocked, because too many records wait in key order",
            (true, _) => "is blocked, because too many records wait for separate times",
            (_, true) => "has reached share.partition.max.record.locks with failed records",
            _ => return None,
        };
        (access.allows_group(Describe, group) && access.allows_topic(Describe, topic)).then(|| {
            let (group, index) = (group.escape_debug(), key.index);
            format!("share group {group} gets later records of {topic}-{index} late: it {cause}; see `ottla groups describe`")
        })
    });
    stopped.collect()
}
