//! What an operator reads in the cluster's health, and the commands with which it ends each stop.
//!
//! It consents to a loss only where a fault explains the need. Any other stop lasts, and fails the run.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_model::ErrorCode;
use ottla_protocol::api::adopt_store::AdoptStoreRequest;
use ottla_protocol::api::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use ottla_protocol::api::describe_backup::DescribeBackupRequest;
use ottla_protocol::api::describe_tiering::DescribeTieringRequest;
use ottla_protocol::api::diagnose::ExtendedDiagnoseRequest;
use ottla_protocol::api::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::api::rebuild_tier::{
    ExtendedRebuildOutline, ExtendedRebuildPartition, ExtendedRebuildTierRequest, KEEP_LOG, KEEP_TIER,
    PREVIEW, REGISTER, RebuildConflict,
};
use ottla_protocol::api::scrub::{
    ACTION_ACCEPT_LOSS, ACTION_LIST_KEPT, ACTION_RUN, ACTION_STATUS, CAUSE_OPEN_END, STATE_LOST,
    STATE_WAITING, ScrubDamage, ScrubOffsets, ScrubRequest, ScrubResponse, ScrubTopic,
};
use ottla_tier::METADATA_TOPIC;

use super::plan::Part;
use super::state::{Combined, Session, now};
use crate::cluster::findings::Event;
use crate::cluster::history::Cause;
use crate::cluster::session::Partition;

const UNCLEAN: i8 = 1;
/// The rounds in which a stop must last, with all brokers running, before the operator gives up records.
const ROUNDS_OF_PATIENCE: usize = 8;

/// Whether the operator also gives up ranges that wait for a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patience {
    WaitForSources,
    Force,
}

/// Ends the explained stops of a cluster whose faults have ended, again and again.
pub async fn attend(mut session: Session) {
    for round in 1.. {
        session.client.pause(600).await;
        if session.state().is_audited {
            return;
        }
        let is_impatient = round % ROUNDS_OF_PATIENCE == 0;
        if !session.state().damaged.is_empty() {
            accept_losses(
                &mut session,
                if is_impatient { Patience::Force } else { Patience::WaitForSources },
            )
            .await;
        }
        let leaderless = leaderless(&session.state());
        for partition in leaderless.into_iter().filter(|_| is_impatient) {
            if may_need_election(&session.state(), partition) {
                // Health names every partition without a leader.
                session.state().named.insert(partition);
                elect_unclean(&mut session, partition).await;
            }
        }
        if is_impatient
            && session.state().history.causes.losses.iter().any(|it| it.cause == Cause::LostObject)
        {
            adopt_incomplete_store(&mut session).await;
        }
        let tiered = session.state().tiered();
        for partition in tiered.into_iter().filter(|_| round % 3 == 0) {
            if may_need_rebuild(&session.state(), partition) {
                rebuild(&mut session, partition).await;
            }
            unblock_followers(&mut session, partition).await;
        }
    }
}

/// Returns whether a fault explains that a partition needs an unclean election. A broker with a new disk cannot know
/// that the partition has had no committed records.
fn may_need_election(state: &Combined, partition: Partition) -> bool {
    let committed = state.harms.committed.get(&partition).copied().unwrap_or(0);
    state.harms.is_touched(partition)
        || state.history.causes.has_lost(partition)
        || state.has_lost_disk && committed == 0
}

/// Lets the brokers go on that take a store without their last segment for another copy of the store.
async fn adopt_incomplete_store(session: &mut Session) {
    for id in 1..=session.client.nodes {
        let request = DescribeTieringRequest { topics: Some(Vec::new()), problems_only: true };
        let outage = session.client.ask_private(id, &request).await.and_then(|it| it.store?.outage);
        if outage.is_some_and(|it| it.contains("lacks this broker's last segment")) {
            let request = AdoptStoreRequest { validate_only: false, accept_missing: true };
            let response = session.client.ask_private(id, &request).await;
            session.note(format!("host {id} adopts the store: {response:?}"));
        }
    }
}

/// Deletes the records that a follower waits for, if the store has lost them and the follower names that remedy.
async fn unblock_followers(session: &mut Session, partition: Partition) {
    let followers = {
        let state = session.state();
        let has_lost = state.history.causes.losses_of(partition).any(|it| it.cause == Cause::LostObject);
        let known = state.registration(partition).filter(|it| has_lost && it.has_leader());
        Vec::from_iter(
            known.iter().flat_map(|it| it.replicas.iter().filter(|id| !it.isr.contains(id)).map(|id| id.0)),
        )
    };
    for id in followers {
        let request = DescribeTieringRequest { topics: None, problems_only: true };
        let topics = session.client.ask_private(id, &request).await.map(|it| it.topics).unwrap_or_default();
        let remedy = format!("records delete {}:{} --before ", partition.topic, partition.index);
        let offset_in = |problem: &str| problem.split_once(&remedy)?.1.split('`').next()?.parse::<i64>().ok();
        let mut problems = topics.iter().flat_map(|it| &it.partitions).filter_map(|it| it.problem.as_deref());
        if let Some(offset) = problems.find_map(offset_in) {
            session.state().named.insert(partition);
            delete_below(session, partition, offset).await;
        }
    }
}

/// Returns the partitions without a leader.
pub fn leaderless(state: &Combined) -> Vec<Partition> {
    let is_leaderless =
        |partition: &Partition| state.registration(*partition).is_some_and(|it| !it.has_leader());
    state.all_partitions().into_iter().filter(is_leaderless).collect()
}

pub async fn elect_unclean(session: &mut Session, partition: Partition) {
    session.note(format!("an unclean election is requested for {partition}"));
    let may_arrive_late = session.state().unclean_until.insert(partition, i64::MAX) == Some(i64::MAX);
    let wanted = TopicPartitions { topic: partition.topic.into(), partitions: vec![partition.index] };
    let request = ElectLeadersRequest {
        election_type: UNCLEAN,
        topic_partitions: Some(vec![wanted]),
        timeout_ms: 1_000,
    };
    if session.client.ask_anybody(&request).await.is_some_and(|it| it.error_code == 0) && !may_arrive_late {
        session.state().unclean_until.insert(partition, now() + 3_000);
    }
}

pub async fn delete_below(session: &mut Session, partition: Partition, offset: i64) {
    session.state().history.add_deletion(partition, 0..offset);
    let partitions = vec![DeleteRecordsPartition { partition_index: partition.index, offset }];
    let topics = vec![DeleteRecordsTopic { name: partition.topic.into(), partitions }];
    session.refresh(partition.topic).await;
    session.send(partition, &[DeleteRecordsRequest { topics, timeout_ms: 500 }]).await;
}

pub async fn scrub(session: &mut Session, id: i32, action: i8) -> Option<ScrubResponse> {
    let request = ScrubRequest { action, topics: None, ..Default::default() };
    session.client.ask_private(id, &request).await.filter(|response| response.error_code == 0)
}

pub async fn scrub_status(session: &mut Session, id: i32) -> Option<ScrubResponse> {
    scrub(session, id, ACTION_STATUS).await
}

/// Gives up the ranges that the brokers report as lost, if a fault has destroyed their last copy.
pub async fn accept_losses(session: &mut Session, patience: Patience) {
    for id in 1..=session.client.nodes {
        let mut confirmed = BTreeMap::<Partition, Vec<ScrubDamage>>::new();
        for damage in scrub_status(session, id).await.into_iter().flat_map(|status| status.damage) {
            let Some(partition) = Partition::named(&damage.topic, damage.partition_index) else { continue };
            let is_final =
                damage.state == STATE_LOST || patience == Patience::Force && damage.state == STATE_WAITING;
            let offsets = damage.first_offset..damage.last_offset.max(damage.first_offset) + 1;
            if is_final && session.state().has_no_copy(partition, &offsets) {
                confirmed.entry(partition).or_default().push(damage);
            }
        }
        for (partition, ranges) in confirmed {
            accept_loss(session, id, partition, &ranges).await;
        }
    }
}

async fn accept_loss(session: &mut Session, id: i32, partition: Partition, ranges: &[ScrubDamage]) {
    session.state().named.insert(partition);
    for ScrubDamage { first_offset, last_offset, cause, .. } in ranges {
        let end = if cause.as_deref() == Some(CAUSE_OPEN_END) { i64::MAX } else { last_offset + 1 };
        session.state().history.add_loss(partition, *first_offset..end, Cause::AcceptedLoss);
    }
    let offsets =
        |it: &ScrubDamage| ScrubOffsets { first_offset: it.first_offset, last_offset: it.last_offset };
    let mut request = ScrubRequest {
        action: ACTION_ACCEPT_LOSS,
        topics: Some(vec![ScrubTopic {
            name: partition.topic.into(),
            partitions: Some(vec![partition.index]),
        }]),
        force: ranges.iter().any(|it| it.state == STATE_WAITING),
        confirmed: ranges.iter().map(offsets).collect(),
    };
    let end = ranges.iter().map(|it| it.last_offset).max().unwrap_or(0);
    if request.force {
        session.state().history.causes.guessed.push((partition, 0..end));
    }
    let Some(mut response) = session.client.ask_private(id, &request).await else { return };
    if response.error_code == ErrorCode::InvalidTxnState.code() {
        let message = response.error_message.as_deref().unwrap_or_default();
        let mut named = named_offsets(message);
        named.extend(
            named.first().filter(|_| message.contains("further guesses")).map(|first| first.start..end),
        );
        session.state().history.causes.guessed.extend(named.into_iter().map(|offsets| (partition, offsets)));
        request.force = true;
        let Some(forced) = session.client.ask_private(id, &request).await else { return };
        response.losses.extend(forced.losses);
    }
    session.note(format!(
        "host {id} gives up {:?} of {partition}: {:?}",
        response.losses, response.error_message
    ));
    let is_confirmed = |offset| ranges.iter().any(|it| (it.first_offset..=it.last_offset).contains(&offset));
    for loss in response.losses {
        session.count(Event::AcceptedLoss);
        if !(loss.first_offset..=loss.last_offset).all(is_confirmed) {
            session.fail(format!(
                "host {id} gives up {loss:?} of {partition}, which the operator has not confirmed"
            ));
        }
    }
}

/// Returns the offsets of the transactions whose outcomes a broker would guess, as its error names them.
fn named_offsets(message: &str) -> Vec<Range<i64>> {
    let range = |text: &str| {
        let mut numbers = text.split([' ', ',', '.']).filter_map(|word| word.parse::<i64>().ok());
        Some(numbers.next()?..numbers.next()? + 1)
    };
    message.split("at offsets ").skip(1).filter_map(range).collect()
}

/// Returns whether a fault has cost a tiered partition its log or its metadata. A power failure must not do the latter.
pub fn may_need_rebuild(state: &Combined, partition: Partition) -> bool {
    state.history.causes.losses.iter().any(|loss| match loss.cause {
        Cause::Deletion | Cause::LostObject => false,
        _ if loss.partition == partition => true,
        cause => loss.partition.topic == METADATA_TOPIC && cause != Cause::PowerFailure,
    })
}

/// Lists the store's segments again, keeps the log in a conflict, and deletes the offsets that the store lacks.
async fn rebuild(session: &mut Session, partition: Partition) -> Option<()> {
    let mut plan = rebuild_step(session, partition, PREVIEW, None).await?;
    if let Some(conflict) = plan.conflict.take() {
        session.state().named.insert(partition);
        session.state().history.add_loss(partition, conflict.tier_loss_offset..i64::MAX, Cause::AcceptedLoss);
        session.state().history.causes.guessed.push((partition, 0..conflict.tier_loss_offset));
        // A leader that is behind a lost segment can only continue after it.
        let step = if conflict.tier_loss_segments < 0 { KEEP_TIER } else { KEEP_LOG };
        if step == KEEP_TIER {
            session.state().history.add_loss(partition, 0..i64::MAX, Cause::AcceptedLoss);
            session.state().history.causes.guessed.push((partition, 0..i64::MAX));
        }
        rebuild_step(session, partition, step, Some(conflict)).await?;
        session.count(Event::DecidedConflict);
    } else if plan.segments > 0 {
        rebuild_step(session, partition, REGISTER, None).await?;
        session.count(Event::Rebuild);
    } else if plan.hole_end_offset > plan.log_start_offset {
        let hole = plan.hole_start_offset..plan.hole_end_offset;
        session.state().named.insert(partition);
        session.state().history.check_absent(
            partition,
            hole,
            format_args!("from the store, as a rebuild shows"),
        );
        delete_below(session, partition, plan.hole_end_offset).await;
    }
    Some(())
}

/// Sends one step of a rebuild to the leader. The outline is empty for a step that has none.
pub async fn rebuild_step(
    session: &mut Session,
    partition: Partition,
    step: i8,
    conflict: Option<RebuildConflict>,
) -> Option<ExtendedRebuildOutline> {
    session.refresh(partition.topic).await;
    let (host, topic_id) =
        (Some(session.leader(partition).node).filter(|id| *id > 0)?, session.topic_id(partition.topic));
    let wanted = ExtendedRebuildPartition {
        topic_id,
        partition_index: partition.index,
        conflict,
        ..Default::default()
    };
    let request = ExtendedRebuildTierRequest { step, partitions: vec![wanted] };
    let result = session.client.ask_private(host, &request).await?.partitions.pop()?;
    if step != PREVIEW || result.error_code != 0 {
        session.note(format!("host {host} has run step {step} of the rebuild of {partition}: {result:?}"));
    }
    result.plan.or((step > REGISTER && result.error_code == 0).then(Default::default))
}

/// Scrubs every broker, and waits until none has damage left.
pub async fn scrub_all(mut session: Session) {
    for id in 1..=session.client.nodes {
        while scrub(&mut session, id, ACTION_RUN).await.is_none() {
            session.wait_while(format!("host {id} starts no scrub")).await;
        }
    }
    for id in 1..=session.client.nodes {
        loop {
            match scrub_status(&mut session, id).await {
                Some(it) if it.pending_replicas == 0 && it.offline_replicas == 0 && it.damage.is_empty() => {
                    break;
                }
                status => {
                    let status = status.map(|it| (it.pending_replicas, it.offline_replicas, it.damage));
                    session.wait_while(format!("the scrub of host {id} reports {status:?}")).await;
                }
            }
        }
    }
}

/// Waits until the brokers report no problem without a cause, and records the partitions that they name.
pub async fn check_health(mut session: Session) {
    for id in 1..=session.client.nodes {
        while let Err(problem) = read_findings(&mut session, id).await {
            session.wait_while(format!("host {id} reports: {problem}")).await;
        }
    }
}

/// Queries a broker as `ottla cluster health` does. Fails with a problem that no fault explains.
async fn read_findings(session: &mut Session, id: i32) -> Result<(), String> {
    let kept = scrub(session, id, ACTION_LIST_KEPT).await.ok_or("no kept files")?.damage;
    session
        .state()
        .named
        .extend(kept.iter().filter_map(|it| Partition::named(&it.topic, it.partition_index)));
    let request = ExtendedDiagnoseRequest { findings: true, ..Default::default() };
    let findings = session.client.ask_private(id, &request).await.ok_or("no findings")?.findings;
    let mut problems =
        Vec::from_iter(findings.iter().filter(|it| it.is_problem).map(|it| it.message.to_string()));
    let mut excused = Vec::new();
    if session.has(Part::Tier) {
        let request = DescribeTieringRequest { topics: None, problems_only: true };
        let tiering = session.client.ask_private(id, &request).await.ok_or("nothing on tiering")?;
        let backup =
            session.client.ask_private(id, &DescribeBackupRequest {}).await.and_then(|it| it.problem);
        let store = tiering.store.ok_or("no store")?;
        // A broker that has lost an increase of its log start offset may have read deleted segments.
        let state = session.state();
        let has_deleted =
            |text: &str| state.log_starts.iter().any(|(of, start)| *start > 0 && names(text, *of));
        // The segments that a switch has deleted return to the tier's metadata if that loses its last records.
        let causes = &state.history.causes;
        let may_be_revived =
            state.plan.has(Part::Switch) && causes.loss_in(&[ottla_tier::METADATA_TOPIC]).is_some();
        let is_excused = |text: &str| {
            may_be_revived || has_deleted(text) && causes.loss_in(&state.plan.topic_names()).is_none()
        };
        problems.extend(store.outage.iter().chain(&backup).map(ToString::to_string));
        for text in store.damages.iter().map(ToString::to_string) {
            if is_excused(&text) { excused.push(text) } else { problems.push(text) }
        }
        for topic in &tiering.topics {
            let texts = topic
                .partitions
                .iter()
                .map(|it| format!("{}-{}: {:?}", topic.name, it.partition_index, it.problem));
            for text in texts {
                let is_excused = may_be_revived && text.contains("the store lacks");
                if is_excused { excused.push(text) } else { problems.push(text) }
            }
        }
    }
    let mut state = session.state();
    // Such a report says nothing about other losses.
    let is_named = |partition: &Partition| {
        let mut losses = state.history.causes.losses_of(*partition).filter(|it| it.cause.needs_report());
        excused.iter().any(|text| names(text, *partition)) && losses.all(|it| it.cause == Cause::LostObject)
    };
    let named = Vec::from_iter(state.all_partitions().into_iter().filter(is_named));
    state.named.extend(named);
    for problem in problems {
        let named = Vec::from_iter(
            state.all_partitions().into_iter().filter(|partition| names(&problem, *partition)),
        );
        if !named
            .iter()
            .any(|it| state.history.causes.losses_of(*it).any(|loss| loss.cause == Cause::LostObject))
        {
            return Err(problem);
        }
        state.named.extend(named);
    }
    Ok(())
}

/// Returns whether a text has the name of a partition, or the key of one of its segments.
fn names(text: &str, partition: Partition) -> bool {
    let in_key = |(at, _): (usize, &str)| text[at..].split('/').nth(1) == Some(&partition.index.to_string());
    text.contains(&partition.to_string()) || text.match_indices(&format!("{}-", partition.topic)).any(in_key)
}
