//! `ottla transactions`: lists, describes and aborts transactions, and finds hanging ones.

use anyhow::Result;
use clap::builder::PossibleValuesParser;
use ottla_admin::pattern::Glob;
use ottla_admin::reach::Coordinated;
use ottla_admin::selection::{self, Selection};
use ottla_admin::transactions::{self, Listed, ONGOING, Open, STATES};
use ottla_client::Admin;
use ottla_model::{NodeId, TopicPartition};

use crate::confirm::Consent;
use crate::connect::Actions;
use crate::diagnosis::warn_if_incomplete;
use crate::exit::{Failures, usage};
use crate::outcomes::Outcomes;
use crate::select;
use crate::table::{Format, Table};
use crate::utc::Timestamp;

const NO_MATCH: &str = "no transactional id matches";
const NONE_HANGS: &str = "found no hanging transaction";

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// List transactional ids
    List(Filter),
    /// Describe transactional ids with the start time and the partitions of their open transactions
    Describe(Filter),
    /// Find transactions that are open in a partition, but that no coordinator will end
    FindHanging {
        /// Topics with optional partitions: orders, orders:0,3-5 [default: all topics]
        #[arg(value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
        topics: Vec<Selection>,
        /// Only the partitions that this broker leads
        #[arg(long, value_name = "ID")]
        broker: Option<i32>,
    },
    /// Abort the open transactions of transactional ids and fence their producers, or abort hanging transactions
    Abort {
        /// Transactional ids, or patterns with * and ?
        #[arg(value_name = "ID", required_unless_present = "hanging")]
        ids: Vec<Glob>,
        /// Abort the transactions that find-hanging lists for these topics [default: all topics]
        #[arg(
            long,
            num_args = 0..,
            conflicts_with = "ids",
            value_name = "TOPIC[:PARTITIONS]",
            value_parser = select::partitions
        )]
        hanging: Option<Vec<Selection>>,
        /// Only the hanging transaction that starts at this offset
        #[arg(long, value_name = "OFFSET", conflicts_with = "ids")]
        start_offset: Option<i64>,
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(clap::Args)]
pub struct Filter {
    /// Transactional ids, or patterns with * and ? [default: all ids]
    #[arg(value_name = "ID")]
    ids: Vec<Glob>,
    /// Only ids in this state
    #[arg(long, ignore_case = true, value_parser = PossibleValuesParser::new(STATES))]
    state: Option<String>,
}

impl Filter {
    async fn apply(&self, admin: &Admin) -> Result<Vec<Listed>> {
        let mut listed = transactions::choose(admin, &self.ids).await?;
        if let Some(state) = &self.state {
            listed.retain(|listed| listed.transaction.state.eq_ignore_ascii_case(state));
        }
        Ok(listed)
    }
}

pub fn run(args: Args) -> Result<()> {
    args.run(async |admin, action, format| match action {
        Action::List(filter) => list(&admin, &filter, format).await,
        Action::Describe(filter) => describe(&admin, &filter, format).await,
        Action::FindHanging { topics, broker } => find_hanging(&admin, &topics, broker, format).await,
        Action::Abort { hanging: Some(topics), start_offset, consent, .. } => {
            abort_hanging(&admin, &topics, start_offset, &consent, format).await
        }
        Action::Abort { ids, consent, .. } => abort(&admin, &ids, &consent, format).await,
    })
}

async fn list(admin: &Admin, filter: &Filter, format: Format) -> Result<()> {
    let mut table = Table::new(&["transactional_id", "state", "coordinator", "producer_id"]);
    for Listed { transaction, coordinator } in filter.apply(admin).await? {
        table.row([
            transaction.transactional_id.into(),
            transaction.state.into(),
            coordinator.0.into(),
            transaction.producer_id.0.into(),
        ]);
    }
    warn_if_incomplete(admin, Coordinated::Transactions);
    table.print_or(format, NO_MATCH)
}

async fn describe(admin: &Admin, filter: &Filter, format: Format) -> Result<()> {
    warn_if_incomplete(admin, Coordinated::Transactions);
    let mut table = Table::new(&[
        "transactional_id",
        "state",
        "coordinator",
        "producer_id",
        "producer_epoch",
        "timeout_ms",
        "start_time",
        "open_ms",
        "partitions",
    ]);
    let mut failures = Failures::default();
    for Listed { transaction, coordinator } in filter.apply(admin).await? {
        let id = transaction.transactional_id;
        let Some(described) = failures.check(&id, admin.describe_transaction(&id).await) else { continue };
        let state = described.transaction_state.as_str();
        // The coordinator keeps the start time of a transaction that has ended.
        let is_open = state == ONGOING || state.starts_with("Prepare");
        let start = Some(described.transaction_start_time_ms).filter(|start| is_open && *start >= 0);
        table.row([
            id.into(),
            state.into(),
            coordinator.0.into(),
            described.producer_id.into(),
            described.producer_epoch.into(),
            described.transaction_timeout_ms.into(),
            start.map(|start| Timestamp(start).to_string()).into(),
            start.map(|start| (Timestamp::now().0 - start).max(0)).into(),
            transactions::partitions(&described).iter().map(TopicPartition::to_string).collect(),
        ]);
    }
    failures.or(table.print_or(format, NO_MATCH))
}

async fn find_hanging(
    admin: &Admin,
    topics: &[Selection],
    broker: Option<i32>,
    format: Format,
) -> Result<()> {
    let (hanging, failures) = search(admin, topics, broker).await?;
    let mut table =
        Table::new(&["topic", "partition", "start_offset", "producer_id", "producer_epoch", "last_time"]);
    for Open { partition, start, producer } in hanging {
        let last = producer.last_timestamp.0;
        table.row([
            (&*partition.topic).into(),
            partition.partition.into(),
            start.0.into(),
            producer.id.0.into(),
            producer.epoch.into(),
            (last >= 0).then(|| Timestamp(last).to_string()).into(),
        ]);
    }
    failures.or(table.print_or(format, NONE_HANGS))
}

/// Returns the hanging transactions of the selected partitions. A partition without a leader is reported as a failure,
/// and does not hide the others.
async fn search(admin: &Admin, topics: &[Selection], broker: Option<i32>) -> Result<(Vec<Open>, Failures)> {
    let topics = &selection::match_globs(admin, topics).await?;
    let metadata = selection::metadata_for(admin, topics).await?;
    selection::require_brokers(&metadata, broker)?;
    let leader = |of: &TopicPartition| metadata.partition(&of.topic, of.partition)?.leader;
    let mut partitions = selection::partitions(&metadata, topics)?;
    let mut failures = Failures::default();
    partitions.retain(|of| match broker {
        Some(broker) => leader(of) == Some(NodeId(broker)),
        None => {
            let led = leader(of).ok_or_else(|| anyhow::anyhow!("not checked, because it has no leader"));
            failures.check(of, led).is_some()
        }
    });
    let open = transactions::open(admin, &partitions, None).await?;
    Ok((transactions::hanging(admin, open, None).await?, failures))
}

async fn abort_hanging(
    admin: &Admin,
    topics: &[Selection],
    start_offset: Option<i64>,
    consent: &Consent,
    format: Format,
) -> Result<()> {
    let (mut chosen, failures) = search(admin, topics, None).await?;
    if let Some(offset) = start_offset {
        chosen.retain(|open| open.start.0 == offset);
        if chosen.is_empty() {
            return usage(format!(
                "no hanging transaction starts at offset {offset}; find-hanging lists them"
            ));
        }
    }
    let name = |open: &Open| format!("{} at offset {}", open.partition, open.start);
    if !chosen.is_empty() {
        let names: Vec<_> = chosen.iter().map(name).collect();
        consent.confirm(&format!("abort the hanging transactions of {}", names.join(", ")))?;
    }
    // A producer may have added the partition to a new transaction while the prompt was open.
    let still_hanging = transactions::hanging(admin, chosen.clone(), None).await?;
    let mut outcomes = Outcomes::new();
    for open in chosen {
        match still_hanging.iter().find(|now| now.partition == open.partition && now.start == open.start) {
            Some(now) => outcomes.add(&name(now), "aborted", admin.abort_transaction(&now.to_abort()).await),
            None => outcomes.add(&name(&open), "unchanged", anyhow::Ok(())),
        }
    }
    failures.or(outcomes.print_or(format, NONE_HANGS))
}

async fn abort(admin: &Admin, patterns: &[Glob], consent: &Consent, format: Format) -> Result<()> {
    let chosen = transactions::choose(admin, patterns).await?;
    let ids: Vec<_> = chosen.into_iter().map(|listed| listed.transaction.transactional_id).collect();
    if !ids.is_empty() {
        consent.confirm(&format!(
            "abort the open transactions of {} and fence their producers",
            ids.join(", ")
        ))?;
    }
    let mut outcomes = Outcomes::new();
    for id in ids {
        match admin.describe_transaction(&id).await {
            Ok(described) if described.transaction_state.as_str() == ONGOING => {
                outcomes.add(&id, "aborted", admin.fence_producer(&id).await.map(drop));
            }
            described => outcomes.add(&id, "unchanged", described.map(drop)),
        }
    }
    outcomes.print_or(format, NO_MATCH)
}
