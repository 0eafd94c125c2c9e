//! `ottla tier rebuild`: has each leader list the segments of its partition's folder in the tier's metadata again.
//!
//! A replica that becomes the leader deletes the listed segments below its own log start offset. So nothing is listed
//! until every replica that responds starts at or before those segments.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow};
use futures_util::future::join_all;
use ottla_admin::selection::{self, Selection};
use ottla_admin::units::plural;
use ottla_client::metadata::Metadata;
use ottla_client::{Admin, Client, Error, Target};
use ottla_model::{ErrorCode, NodeId, TopicPartition, Uuid};
use ottla_protocol::api::rebuild_tier::{
    ExtendedRebuildOutline, ExtendedRebuildPartition, ExtendedRebuildResult, ExtendedRebuildTierRequest,
    KEEP_LOG, KEEP_TIER, LOWER, PREVIEW, REGISTER, RebuildConflict,
};

use super::conflict::{self, Side};
use crate::confirm::Consent;
use crate::exit::Failures;
use crate::select;
use crate::table::{Format, Table};

const PARTITIONS_PER_REQUEST: usize = 32;
/// How often a follower is lowered. A fetch that was in flight can raise its log start offset again.
const LOWERINGS: usize = 2;

#[derive(clap::Args)]
pub struct Args {
    /// Topics with optional partitions: orders, orders:0,3-5 [default: all tiered topics]
    #[arg(value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
    topics: Vec<Selection>,
    /// Also lower each log start offset to the first record that the store has. This revives records that were deleted
    /// on purpose, if their objects are still there
    #[arg(long)]
    lower_log_start: bool,
    /// End a conflict between a partition's log and the store's by keeping one of them. Without this option, the
    /// command says what each choice gives up
    #[arg(long, value_enum, value_name = "SIDE")]
    keep: Option<Side>,
    /// Print what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    consent: Consent,
}

/// A partition that has a leader.
#[derive(Clone)]
struct Partition {
    name: TopicPartition,
    topic_id: Uuid,
    leader: NodeId,
    followers: Vec<NodeId>,
    is_in_sync: bool,
    /// The conflict that the last preview has shown.
    conflict: Option<RebuildConflict>,
}

/// The preview of one partition.
struct Planned {
    partition: Partition,
    /// The leader's log start offset before any change.
    log_start: i64,
    outline: ExtendedRebuildOutline,
}

/// One replica's share of a request: the broker, the partition, and the log start offset to lower to or -1.
type Step<'a> = (NodeId, &'a Partition, i64);

pub async fn run(admin: &Admin, args: &Args, format: Format) -> Result<()> {
    let (client, mut failures) = (admin.client(), Failures::default());
    let partitions = select_partitions(admin, &args.topics, &mut failures).await?;
    let mut plans = preview(client, partitions, args, &mut failures).await;
    for Planned { partition, outline, .. } in plans.iter().filter(|it| it.outline.conflict.is_some()) {
        outline
            .unusable
            .iter()
            .for_each(|it| warning!("{}: {it}. Neither choice brings them back", partition.name));
    }
    if let Some(side) = args.keep {
        plans = decide(client, plans, (side, args), &mut failures).await?;
    } else {
        for Planned { partition: Partition { name, conflict, .. }, outline, .. } in &plans {
            failures.check(name, conflict.as_ref().map_or(Ok(()), |it| Err(conflict::describe(it, outline))));
        }
    }
    // The figures of a conflict hold only if its tier is kept.
    let (undecided, plans): (Vec<_>, Vec<_>) =
        plans.into_iter().partition(|it| it.outline.conflict.is_some());
    let is_empty = if undecided.is_empty() {
        "no selected partition is tiered"
    } else {
        "no other selected partition is tiered"
    };
    table(&plans).print_or(format, is_empty)?;
    plans.iter().for_each(|plan| remark(plan, args));
    let changes: Vec<_> = plans.iter().filter(|it| it.outline.segments > 0).collect();
    if changes.is_empty() && !plans.is_empty() {
        note!("there is no segment to list");
    } else if !changes.is_empty() && !args.dry_run {
        let names: Vec<_> = changes.iter().map(|it| it.partition.name.clone()).collect();
        let segments = plural(changes.iter().map(|it| it.outline.segments as usize).sum(), "segment");
        let lowering = match changes.iter().filter(|it| it.outline.log_start_offset < it.log_start).count() {
            0 => String::new(),
            count => format!(", and lower {}", plural(count, "log start offset")),
        };
        args.consent.confirm(&format!("list {segments} of {} again{lowering}", select::describe(&names)))?;
        let (mut listed, mut ready) = (0, Vec::new());
        for plan in changes {
            let Partition { name, leader, .. } = &plan.partition;
            ready.extend(
                failures
                    .check(name, align_starts(client, plan, args).await)
                    .map(|()| (*leader, &plan.partition, -1)),
            );
        }
        for ((_, partition, _), result) in ready.iter().zip(send(client, REGISTER, &ready).await) {
            listed +=
                failures.check(&partition.name, result).and_then(|it| it.plan).map_or(0, |it| it.segments);
        }
        note!("listed {} again", plural(listed as usize, "segment"));
    }
    for Planned { partition, outline, .. } in plans.iter().filter(|it| it.outline.hole_start_offset >= 0) {
        let (first, end) = (outline.hole_start_offset, outline.hole_end_offset);
        let missing = anyhow!(
            "the store has no segment with the offsets {first} to {}. Put their objects back, or give up all earlier \
             records with `ottla records delete {}:{} --before {end}`",
            end - 1,
            partition.name.topic,
            partition.name.partition
        );
        failures.check(&partition.name, Err::<(), _>(missing));
    }
    failures.or(Ok(()))
}

/// Ends the conflicts among `plans`, and returns the plans that follow from that.
async fn decide(
    client: &Client,
    plans: Vec<Planned>,
    (side, args): (Side, &Args),
    failures: &mut Failures,
) -> Result<Vec<Planned>> {
    let mut conflicts = Vec::new();
    for Planned { partition, outline, .. } in &plans {
        let Some(conflict) = &partition.conflict else { continue };
        let is_blocked = conflict::is_blocked(conflict);
        if is_blocked && side == Side::Log {
            failures.check(&partition.name, Err::<(), _>(conflict::describe(conflict, outline)));
            continue;
        }
        warning!("{}: {}", partition.name, conflict::outcome(conflict, outline, side));
        if side == Side::Log || partition.is_in_sync || is_blocked {
            conflicts.push((partition, conflict));
        } else {
            let obstacle = anyhow!(
                "all its replicas must be in sync. Start their brokers, or remove them with `ottla reassign`"
            );
            failures.check(&partition.name, Err::<(), _>(obstacle));
        }
    }
    if plans.iter().all(|it| it.partition.conflict.is_none()) {
        note!("no selected partition is in a conflict");
    }
    if conflicts.is_empty() || args.dry_run {
        return Ok(plans);
    }
    let names: Vec<_> = conflicts.iter().map(|(it, _)| it.name.clone()).collect();
    let takes_store = conflicts.iter().any(|(_, it)| it.takes_store);
    args.consent.confirm(&conflict::question(&select::describe(&names), side, takes_store))?;
    let (step, mut ended) = (if side == Side::Log { KEEP_LOG } else { KEEP_TIER }, 0);
    for (partition, _) in conflicts {
        let result = send(client, step, &[(partition.leader, partition, -1)]).await.remove(0);
        ended += usize::from(failures.check(&partition.name, result).is_some());
    }
    note!("ended {}", plural(ended, "conflict"));
    Ok(preview(client, plans.into_iter().map(|it| it.partition).collect(), args, failures).await)
}

async fn select_partitions(
    admin: &Admin,
    topics: &[Selection],
    failures: &mut Failures,
) -> Result<Vec<Partition>> {
    let metadata = admin.metadata().await?;
    let names = match topics {
        [] => {
            let own = selection::all_topics(&metadata).into_iter().filter(|it| !selection::is_internal(it));
            own.flat_map(selection::partitions_of).collect()
        }
        topics => selection::resolve(admin, topics).await?,
    };
    let located = names.into_iter().filter_map(|name| failures.check(&name, locate(&metadata, &name)));
    Ok(located.collect())
}

fn locate(metadata: &Metadata, name: &TopicPartition) -> Result<Partition> {
    let topic = selection::topic(metadata, &name.topic)?;
    let known = topic.partitions.get(name.partition as usize);
    let (known, leader) =
        known.and_then(|it| Some((it, it.leader?))).ok_or_else(|| anyhow!("it has no leader"))?;
    let followers = known.replicas.iter().copied().filter(|id| *id != leader).collect();
    Ok(Partition {
        name: name.clone(),
        topic_id: topic.id,
        leader,
        followers,
        is_in_sync: known.isr.len() >= known.replicas.len(),
        conflict: None,
    })
}

/// Returns the plans of the tiered partitions.
async fn preview(
    client: &Client,
    partitions: Vec<Partition>,
    args: &Args,
    failures: &mut Failures,
) -> Vec<Planned> {
    // A leader lowers no further than its store allows.
    let lowered = if args.lower_log_start { 0 } else { -1 };
    let steps: Vec<_> = partitions.iter().map(|it| (it.leader, it, lowered)).collect();
    let results = send(client, PREVIEW, &steps).await;
    let is_untiered = |result: &Result<_, Error>| {
        result.as_ref().is_err_and(|it| it.code() == Some(ErrorCode::InvalidTopicException))
    };
    let untiered = partitions.iter().zip(&results).filter(|(_, result)| is_untiered(result));
    let untiered: BTreeSet<_> = untiered.map(|(it, _)| it.topic_id).collect();
    let mut plans = Vec::new();
    for (partition, result) in
        partitions.into_iter().zip(results).filter(|(it, _)| !untiered.contains(&it.topic_id))
    {
        let previewed = match result {
            Ok(ExtendedRebuildResult { log_start_offset, plan: Some(outline), .. }) => {
                Ok((log_start_offset, outline))
            }
            Ok(_) => Err(anyhow!("its leader has changed; run the command again")),
            Err(error) if error.is_unsupported() => Err(anyhow!(
                "its leader {} has no tiered storage, or runs Apache Kafka or an earlier version",
                partition.leader
            )),
            Err(error) => Err(error.into()),
        };
        let previewed = failures.check(&partition.name, previewed);
        plans.extend(previewed.map(|(log_start, outline)| {
            let partition = Partition { conflict: outline.conflict.clone(), ..partition };
            Planned { partition, log_start, outline }
        }));
    }
    plans
}

/// Lowers the log start offset on all replicas if the plan says so, and checks that no follower starts too late.
async fn align_starts(
    client: &Client,
    Planned { partition, log_start, outline }: &Planned,
    args: &Args,
) -> Result<()> {
    let offset = outline.log_start_offset;
    let followers: Vec<_> = partition.followers.iter().map(|id| (*id, partition, offset)).collect();
    let is_lowered = offset < *log_start;
    let check = async |bound: i64| {
        for ((id, ..), result) in followers.iter().zip(send(client, PREVIEW, &followers).await) {
            match result {
                Ok(it) if it.log_start_offset > bound => {
                    let start = it.log_start_offset;
                    return Err(anyhow!(
                        "its replica on broker {id} starts at offset {start}; pass --lower-log-start"
                    ));
                }
                // Only a lowering leaves a follower with a higher offset than its leader's.
                Err(error) if is_lowered => {
                    return Err(anyhow!(error).context(format!("its replica on broker {id} must be online")));
                }
                _ => {}
            }
        }
        Ok(())
    };
    if is_lowered {
        check(i64::MAX).await?;
        send(client, LOWER, &[(partition.leader, partition, offset)]).await.remove(0)?;
    }
    for _ in 0..if args.lower_log_start { LOWERINGS } else { 0 } {
        send(client, LOWER, &followers).await;
    }
    check(offset.max(outline.first_offset)).await
}

/// Sends one step to the brokers, and returns the results in the same order.
async fn send(client: &Client, step: i8, steps: &[Step<'_>]) -> Vec<Result<ExtendedRebuildResult, Error>> {
    let mut by_broker = BTreeMap::<NodeId, Vec<usize>>::new();
    steps.iter().enumerate().for_each(|(at, (broker, ..))| by_broker.entry(*broker).or_default().push(at));
    let calls = by_broker.iter().map(async |(broker, places)| {
        let mut results = Vec::new();
        for places in places.chunks(PARTITIONS_PER_REQUEST) {
            let partitions = places.iter().map(|at| {
                let (_, Partition { name, topic_id, conflict, .. }, log_start_offset) = steps[*at];
                let conflict = conflict.clone();
                ExtendedRebuildPartition {
                    topic_id: *topic_id,
                    partition_index: name.partition,
                    log_start_offset,
                    conflict,
                }
            });
            let request = ExtendedRebuildTierRequest { step, partitions: partitions.collect() };
            let response = client.call_private(Target::Node(*broker), request).await;
            let response =
                response.and_then(|it| Error::check(it.error_code, None::<&str>).map(|()| it.partitions));
            results.extend(places.iter().enumerate().map(|(index, at)| {
                let result = response.as_ref().map_err(Error::clone).and_then(|all| {
                    let it = all
                        .get(index)
                        .ok_or_else(|| Error::broker(ErrorCode::UnknownServerError, None::<String>))?;
                    Error::check(it.error_code, it.error_message.as_deref()).map(|()| it.clone())
                });
                (*at, result)
            }));
        }
        results
    });
    join_all(calls).await.into_iter().flatten().collect::<BTreeMap<_, _>>().into_values().collect()
}

fn table(plans: &[Planned]) -> Table {
    let mut table = Table::new(&[
        "topic",
        "partition",
        "beginning",
        "new_beginning",
        "first_in_store",
        "segments",
        "size_bytes",
        "after_retention",
    ]);
    for Planned { partition, log_start, outline } in plans {
        table.row([
            (&*partition.name.topic).into(),
            partition.name.partition.into(),
            (*log_start).into(),
            outline.log_start_offset.into(),
            outline.lowest_offset.into(),
            outline.segments.into(),
            outline.bytes.into(),
            outline.retained_offset.into(),
        ]);
    }
    table.total(&["segments", "size_bytes"]);
    table
}

/// Says what follows from a plan, and what it leaves out.
fn remark(Planned { partition: Partition { name, .. }, log_start, outline }: &Planned, args: &Args) {
    let ExtendedRebuildOutline {
        log_start_offset: start,
        lowest_offset: lowest,
        retained_offset: retained,
        ..
    } = *outline;
    outline.unusable.iter().for_each(|reason| warning!("{name}: leaving out the manifest {reason}"));
    if start < *log_start {
        warning!(
            "{name}: the offsets {start} to {} become readable, also if they were deleted on purpose",
            log_start - 1
        );
    } else if lowest < start && !args.lower_log_start {
        note!(
            "{name}: the store also has the offsets {lowest} to {}; --lower-log-start makes them readable",
            start - 1
        );
    }
    if retained > start && outline.segments > 0 {
        warning!(
            "{name}: retention will then delete the offsets {start} to {} and their objects. To keep them, raise \
             retention.ms or retention.bytes first",
            retained - 1
        );
    }
}
