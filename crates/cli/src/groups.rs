//! `ottla groups`: lists, describes and deletes groups, and resets or deletes their offsets.

mod describe;
mod reset;

use anyhow::Result;
use ottla_admin::groups;
use ottla_admin::pattern::Glob;
use ottla_admin::selection::{self, Selection};
use ottla_client::Admin;

use self::reset::Reset;
use crate::confirm::Consent;
use crate::connect::Actions;
use crate::outcomes::Outcomes;
use crate::select;
use crate::table::{Format, Table};

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// List groups
    List {
        /// Group ids, or patterns with * and ? [default: all groups]
        groups: Vec<Glob>,
        /// Only groups in this state, such as Stable or Empty
        #[arg(long)]
        state: Option<String>,
    },
    /// Describe groups with their committed offsets, lag and assignments
    Describe {
        /// Group ids, or patterns with * and ? [default: all groups]
        groups: Vec<Glob>,
        /// List the members instead of the partitions
        #[arg(long)]
        members: bool,
    },
    /// Delete groups that have no members, with their committed offsets
    Delete {
        /// Group ids, or patterns with * and ?
        #[arg(required = true)]
        groups: Vec<Glob>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Reset the committed offsets of a group that has no members
    Reset(Reset),
    /// Delete the committed offsets of a group for some partitions
    DeleteOffsets {
        group: String,
        /// Topics with optional partitions: orders, orders:0,3-5
        #[arg(required = true, value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
        topics: Vec<Selection>,
        #[command(flatten)]
        consent: Consent,
    },
}

pub fn run(args: Args) -> Result<()> {
    args.run(async |admin, action, format| match action {
        Action::List { groups, state } => list(&admin, &groups, state.as_deref(), format).await,
        Action::Describe { groups, members } => describe::run(&admin, &groups, members, format).await,
        Action::Delete { groups, consent } => delete(&admin, &groups, &consent, format).await,
        Action::Reset(reset) => reset::run(&admin, &reset, format).await,
        Action::DeleteOffsets { group, topics, consent } => {
            delete_offsets(&admin, &group, &topics, &consent, format).await
        }
    })
}

async fn list(admin: &Admin, patterns: &[Glob], state: Option<&str>, format: Format) -> Result<()> {
    let mut table = Table::new(&["group", "type", "protocol", "state"]);
    for group in groups::list(admin, patterns).await? {
        if state.is_none_or(|state| group.state.eq_ignore_ascii_case(state)) {
            table.row([group.id, group.kind, group.protocol, group.state].map(Into::into));
        }
    }
    table.print(format)
}

async fn delete(admin: &Admin, patterns: &[Glob], consent: &Consent, format: Format) -> Result<()> {
    let chosen: Vec<_> = groups::list(admin, patterns).await?.into_iter().map(|group| group.id).collect();
    let mut outcomes = Outcomes::new();
    if !chosen.is_empty() {
        consent.confirm(&format!("delete {} with all offsets", chosen.join(", ")))?;
    }
    for group in chosen {
        outcomes.add(&group, "deleted", admin.delete_group(&group).await);
    }
    outcomes.print(format)
}

async fn delete_offsets(
    admin: &Admin,
    group: &str,
    topics: &[Selection],
    consent: &Consent,
    format: Format,
) -> Result<()> {
    let metadata = selection::metadata_for(admin, topics).await?;
    let partitions = selection::partitions(&metadata, topics)?;
    consent.confirm(&format!("delete the offsets of {group} for {} partitions", partitions.len()))?;
    let mut outcomes = Outcomes::new();
    for (partition, deleted) in admin.delete_offsets(group, &partitions).await? {
        outcomes.add(&partition.to_string(), "deleted", deleted);
    }
    outcomes.print(format)
}
