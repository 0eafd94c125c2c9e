//! Scrub (20003, private): version 0. Reports the scrub and the damage of this node's logs, requests passes, and gives
//! up offsets of which no copy is left.
//!
//! The status needs DESCRIBE on the cluster, a run ALTER, and a loss also DELETE on the topic.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use ottla_auth::acl::Operation;
use ottla_commit_log::{Damage, DamageKind, Doubt, KeptFile, LogDir, LogView, Proof, RepairState};
use ottla_model::{ErrorCode, Offset};
use ottla_protocol::Str;
use ottla_protocol::api::scrub::{
    ACTION_ACCEPT_LOSS, ACTION_LIST_KEPT, ACTION_LIST_TIER, ACTION_RUN, ACTION_STATUS, ACTION_TIER_STATUS,
    CAUSE_LOST_END, CAUSE_LOST_LOG, CAUSE_OPEN_END, KEPT_JOURNAL, KEPT_MISSING, KEPT_RECORDS, KEPT_UNKNOWN,
    ScrubDamage, ScrubDirectory, ScrubLoss, ScrubRequest, ScrubResponse,
};
use ottla_record::control::TransactionResult;
use ottla_replication::repair::Consent;
use ottla_runtime::{clock, loops};

use crate::api::access::Access;
use crate::api::audit;
use crate::api::context::RequestContext;
use crate::broker::Broker;
use crate::broker::log_dirs::checkpoint_all;
use crate::broker::tiering::Listing;

const METADATA_CAUSE: &str = "the metadata log is not repaired automatically";

type Failure = (ErrorCode, String);

/// The partitions that a request names: all, or for each topic all or some.
struct Selection<'a>(Option<BTreeMap<&'a str, Option<BTreeSet<i32>>>>);

pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: ScrubRequest) -> ScrubResponse {
    let (access, selection) = (Access::new(broker, context), Selection::of(&request));
    let mut response = ScrubResponse::default();
    let result = match request.action {
        _ if broker.scrubs.dirs().is_empty() => {
            Err((ErrorCode::BrokerNotAvailable, "The node is starting or stopping.".to_owned()))
        }
        ACTION_STATUS => Ok(()),
        ACTION_LIST_KEPT => {
            response.damage = loops::run_long_here(|| list_kept(broker, access.quiet(), &selection));
            return response;
        }
        ACTION_RUN | ACTION_ACCEPT_LOSS | ACTION_LIST_TIER if !access.allows_cluster(Operation::Alter) => {
            Err((ErrorCode::ClusterAuthorizationFailed, "This needs ALTER on the cluster.".to_owned()))
        }
        ACTION_LIST_TIER | ACTION_TIER_STATUS => {
            return describe_listings(broker, access.quiet(), &selection, request.action);
        }
        ACTION_RUN => loops::run_long_here(|| run(broker, context, &selection)),
        ACTION_ACCEPT_LOSS => accept_loss(broker, context, &request, &mut response).await,
        action => Err((ErrorCode::InvalidRequest, format!("Unknown action {action}."))),
    };
    if let Err((error, message)) = result {
        (response.error_code, response.error_message) = (error.code(), Some(message.into()));
    }
    loops::run_long_here(|| describe(broker, access.quiet(), &selection, &mut response));
    response
}

fn run(broker: &Broker, context: &RequestContext, selection: &Selection<'_>) -> Result<(), Failure> {
    let (table, mut count) = (broker.partitions.table(), 0);
    checkpoint_all(&Vec::from_iter(
        table.partitions().filter(|it| selection.has(&it.name.topic, it.name.partition)),
    ));
    for dir in online_dirs(broker) {
        let logs = selection.filter(dir.views());
        broker.scrubs.request(&logs);
        count += logs.len();
        let has_partitions = logs.iter().any(|log| !log.is_metadata_log());
        let stored = if has_partitions { dir.checkpoint_recovery_points() } else { dir.checkpoint_checks() };
        stored.map_err(|error| (ErrorCode::KafkaStorageError, error.to_string()))?;
    }
    audit::changed(context, format_args!("requested a scrub of {count} replicas"));
    Ok(())
}

async fn accept_loss(
    broker: &Broker,
    context: &RequestContext,
    request: &ScrubRequest,
    response: &mut ScrubResponse,
) -> Result<(), Failure> {
    let (topic, index) = match request.topics.as_deref() {
        Some([topic]) if let Some([index]) = topic.partitions.as_deref() => (&topic.name, *index),
        _ => {
            return Err((
                ErrorCode::InvalidRequest,
                "A loss is accepted for exactly one partition.".to_owned(),
            ));
        }
    };
    if !Access::new(broker, context).allows_topic(Operation::Delete, topic) {
        return Err((ErrorCode::TopicAuthorizationFailed, "This needs DELETE on the topic.".to_owned()));
    }
    let handle = broker.partitions.by_name(topic, index);
    let handle =
        handle.map_err(|error| (error, "This broker has no online replica of the partition.".to_owned()))?;
    let offsets =
        request.confirmed.iter().map(|it| Offset(it.first_offset)..Offset(it.last_offset.saturating_add(1)));
    let outcome = broker
        .repairs
        .accept_loss(&handle, &Consent { offsets: offsets.collect(), is_forced: request.force })
        .await;
    response.keys_can_return = outcome.keys_can_return;
    for loss in outcome.losses {
        let (first_offset, last_offset) = (loss.offsets.start.0, loss.offsets.end.0 - 1);
        audit::changed(
            context,
            format_args!("gave up the offsets {first_offset} to {last_offset} of {}", handle.name),
        );
        response.losses.push(ScrubLoss { first_offset, last_offset, kept_file: absolute(&loss.kept_file) });
    }
    if outcome.doubts.is_empty() {
        Ok(())
    } else {
        // The transactions of a later segment are known only once the earlier ones are decided.
        let more = if handle.view().damage().len() > 1 { FURTHER_GUESSES } else { "" };
        Err((ErrorCode::InvalidTxnState, describe_doubts(&outcome.doubts) + more))
    }
}

const FURTHER_GUESSES: &str = " Later lost offsets may need further guesses, which the broker then logs.";

fn describe_doubts(doubts: &[Doubt]) -> String {
    let describe = |it: &Doubt| {
        let guess = match it.guess {
            _ if it.stays_open => "let the producer's next marker commit or abort",
            TransactionResult::Commit => "commit",
            TransactionResult::Abort => "abort",
        };
        let (producer, first, last) = (it.producer_id, it.offsets.start, it.offsets.end + -1);
        format!("{guess} the records of producer {producer} at offsets {first} to {last}")
    };
    format!(
        "The lost offsets may have ended a transaction, and neither the log nor its coordinator shows its outcome. \
         With --force, giving them up will {}.",
        Vec::from_iter(doubts.iter().map(describe)).join(", and ")
    )
}

fn list_kept(broker: &Broker, access: Access<'_>, selection: &Selection<'_>) -> Vec<ScrubDamage> {
    let entry = |file: KeptFile| {
        let entry = ScrubDamage {
            kind: KEPT_JOURNAL.into(),
            file: absolute(&file.path),
            since_ms: file.modified.0,
            ..Default::default()
        };
        let Some((log, offsets)) = file.records else { return Some(entry) };
        let kind = match file.bytes {
            0 if offsets.is_empty() => KEPT_UNKNOWN,
            0 => KEPT_MISSING,
            _ => KEPT_RECORDS,
        };
        (selection.has(&log.topic, log.partition) && access.allows_topic(Operation::Describe, &log.topic))
            .then(|| ScrubDamage {
                topic: Str::from(&*log.topic),
                partition_index: log.partition,
                first_offset: offsets.start.0,
                last_offset: offsets.end.0 - 1,
                kind: kind.into(),
                ..entry
            })
    };
    online_dirs(broker).iter().flat_map(LogDir::kept_files).filter_map(entry).collect()
}

fn describe_listings(
    broker: &Broker,
    access: Access<'_>,
    selection: &Selection<'_>,
    action: i8,
) -> ScrubResponse {
    let mut response = ScrubResponse::default();
    for replica in broker.tiering.iter().flat_map(|it| it.tiered_replicas()) {
        let name = &replica.handle.name;
        if !selection.has(&name.topic, name.partition)
            || !access.allows_topic(Operation::Describe, &name.topic)
        {
            continue;
        } else if action == ACTION_LIST_TIER {
            replica.request_listing();
        }
        response.replicas += 1;
        match replica.listing() {
            Listing::Pending => response.pending_replicas += 1,
            Listing::Failed => response.offline_replicas += 1,
            Listing::Lacks(ranges) => response.damage.extend(ranges.into_iter().map(|offsets| ScrubDamage {
                topic: Str::from(&*name.topic),
                partition_index: name.partition,
                first_offset: offsets.start.0,
                last_offset: offsets.end.0 - 1,
                kind: DamageKind::Gap.name().into(),
                ..Default::default()
            })),
        }
    }
    response
}

fn online_dirs(broker: &Broker) -> Vec<LogDir> {
    let (mut dirs, all) = (broker.scrubs.dirs(), &broker.log_dirs);
    dirs.retain(|dir| !all.opened().iter().any(|it| it.dir.path() == dir.path() && all.has_failed(it.id)));
    dirs
}

fn describe(broker: &Broker, access: Access<'_>, selection: &Selection<'_>, response: &mut ScrubResponse) {
    let mut scrubbed_partitions = 0;
    for dir in online_dirs(broker) {
        let logs = dir.views();
        let progress = broker.scrubs.progress(&logs);
        response.directories.push(ScrubDirectory {
            path: absolute(dir.path()),
            bytes_left: progress.bytes_left as i64,
            oldest_pass_ms: progress.oldest_pass.map_or(-1, |time| time.0),
            overdue_ms: progress.overdue_ms,
            interval_ms: broker.scrubs.interval_ms(),
        });
        for log in selection.filter(logs) {
            if !broker.scrubs.has_failed(&log) {
                response.replicas += 1;
                let awaits_tier =
                    || broker.tiering.as_ref().is_some_and(|it| it.hasten_scrub(log.partition()));
                response.pending_replicas += i32::from(log.is_scrub_pending() || awaits_tier());
                scrubbed_partitions += usize::from(!log.is_metadata_log());
            }
            let (segments, lost_end) = (log.damage(), lost_end(broker, &dir, &log));
            if segments.is_empty() && lost_end.is_none()
                || log.is_metadata_log()
                || access.allows_topic(Operation::Describe, &log.partition().topic)
            {
                let ranges =
                    segments.iter().flat_map(|segment| segment.ranges.iter().map(|it| (&segment.path, it)));
                response
                    .damage
                    .extend(ranges.flat_map(|(path, damage)| entries(&log, path, damage)).chain(lost_end));
            } else {
                response.hidden_damaged_replicas += 1;
            }
        }
    }
    let (image, node_id) = (broker.image(), broker.context.node_id);
    let assigned = image.topics.iter().map(|topic| {
        topic
            .partitions
            .iter()
            .filter(|(index, it)| it.replicas.contains(&node_id) && selection.has(&topic.name, **index))
            .count()
    });
    response.offline_replicas = assigned.sum::<usize>().saturating_sub(scrubbed_partitions) as i32;
}

/// Returns the entry for the end that a replica has lost, while an election has yet to decide what follows.
fn lost_end(broker: &Broker, dir: &LogDir, log: &LogView) -> Option<ScrubDamage> {
    let (name, image, end) = (log.partition(), broker.image(), log.log_end_offset());
    let (offsets, cause) = match log.lost_end() {
        Some(lost) => (lost, CAUSE_LOST_END),
        None if log.is_replacement() => (end..end + 1, CAUSE_LOST_LOG),
        None => return None,
    };
    let known = image.topics.by_name(&name.topic)?.partitions.get(&name.partition)?;
    (!known.has_leader()).then(|| ScrubDamage {
        topic: Str::from(&*name.topic),
        partition_index: name.partition,
        first_offset: offsets.start.0,
        last_offset: offsets.end.0 - 1,
        kind: DamageKind::Gap.name().into(),
        state: RepairState::Waiting.name().into(),
        file: absolute(&dir.path().join(name.to_string())),
        since_ms: clock::now().0,
        cause: Some(cause.into()),
        ..Default::default()
    })
}

/// Returns the entries for a range: one, or one for each part that is lost.
fn entries(log: &LogView, path: &Path, damage: &Damage) -> Vec<ScrubDamage> {
    let Damage { offsets, since, repair, .. } = damage;
    let state = log.repair_state(damage);
    let parts = if state == RepairState::Lost { &repair.missing[..] } else { std::slice::from_ref(offsets) };
    let entry = |offsets: &std::ops::Range<Offset>| ScrubDamage {
        topic: Str::from(&*log.partition().topic),
        partition_index: log.partition().partition,
        first_offset: offsets.start.0,
        last_offset: offsets.end.0 - 1,
        kind: damage.kind().name().into(),
        state: state.name().into(),
        file: absolute(path),
        since_ms: since.0,
        waiting_for: repair.waiting_for.iter().map(|id| id.0).collect(),
        cause: (damage.proof == Proof::OpenEndedLoss)
            .then_some(CAUSE_OPEN_END)
            .or(repair.cause.as_deref())
            .or(log.is_metadata_log().then_some(METADATA_CAUSE))
            .map(Str::from),
        is_compacted: repair.is_compacted,
    };
    parts.iter().map(entry).collect()
}

fn absolute(path: &Path) -> Str {
    std::path::absolute(path).as_deref().unwrap_or(path).display().to_string().into()
}

impl<'a> Selection<'a> {
    fn of(request: &'a ScrubRequest) -> Self {
        Self(request.topics.as_ref().map(|topics| {
            let mut selected = BTreeMap::new();
            for topic in topics {
                match (selected.entry(&*topic.name).or_insert(Some(BTreeSet::new())), &topic.partitions) {
                    (Some(known), Some(partitions)) => known.extend(partitions.iter().copied()),
                    (known, _) => *known = None,
                }
            }
            selected
        }))
    }

    fn has(&self, topic: &str, index: i32) -> bool {
        self.0.as_ref().is_none_or(|all| {
            all.get(topic).is_some_and(|it| it.as_ref().is_none_or(|it| it.contains(&index)))
        })
    }

    fn filter(&self, mut logs: Vec<LogView>) -> Vec<LogView> {
        logs.retain(|log| self.has(&log.partition().topic, log.partition().partition));
        logs
    }
}
