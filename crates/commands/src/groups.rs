//! `ottla groups`: lists, describes and deletes groups of all types, pauses them, changes their offsets and removes
//! members.

mod describe;
mod list;
mod offsets_file;
mod partitions;
mod pause;
mod reset;

use std::collections::BTreeSet;

use anyhow::Result;
use ottla_admin::groups::{self, OffsetDeletion};
use ottla_admin::pattern::Glob;
use ottla_admin::reach::Coordinated;
use ottla_admin::selection::Selection;
use ottla_admin::units::plural;
use ottla_client::Admin;
use ottla_client::admin::{GroupType, MemberName};
use ottla_model::TopicPartition;

use self::describe::Describe;
use self::list::List;
use self::reset::Reset;
use crate::confirm::Consent;
use crate::connect::Actions;
use crate::diagnosis::warn_if_incomplete;
use crate::outcomes::Outcomes;
use crate::select;
use crate::table::Format;

pub type Args = Actions<Action>;

#[derive(clap::Subcommand)]
pub enum Action {
    /// List groups
    List(List),
    /// Describe groups with their offsets and assignments, their lag and its cause
    Describe(Describe),
    /// Delete groups that have no members, with their offsets
    Delete {
        /// Group ids, or patterns with * and ?
        #[arg(required = true)]
        groups: Vec<Glob>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Stop a running group from consuming some partitions, and wait until its members have released them
    Pause(pause::Args),
    /// Let a group consume paused partitions again
    Resume {
        /// The group id
        group: String,
        /// Topics with optional partitions: orders, orders:0,3-5 [default: all]
        #[arg(value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
        topics: Vec<Selection>,
    },
    /// Reset the offsets of a group that has no members or is paused, or with --live of a running one
    Reset(Reset),
    /// Delete the offsets of a group for some partitions, or of a share group for whole topics
    DeleteOffsets {
        /// The group id
        group: String,
        /// Topics with optional partitions: orders, orders:0,3-5
        #[arg(required = true, value_name = "TOPIC[:PARTITIONS]", value_parser = select::partitions)]
        topics: Vec<Selection>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Remove members from a classic or consumer group, without waiting for their sessions to expire
    RemoveMembers {
        /// The group id
        group: String,
        /// Member ids or instance ids
        #[arg(required_unless_present = "all")]
        members: Vec<String>,
        /// Remove all members
        #[arg(long, conflicts_with = "members")]
        all: bool,
        #[command(flatten)]
        consent: Consent,
    },
}

pub fn run(args: Args) -> Result<()> {
    args.run(async |admin, action, format| {
        warn_if_incomplete(&admin, Coordinated::Groups);
        match action {
            Action::List(list) => list::run(&admin, list, format).await,
            Action::Describe(describe) => describe::run(&admin, &describe, format).await,
            Action::Delete { groups, consent } => delete(&admin, &groups, &consent, format).await,
            Action::Pause(args) => pause::pause(&admin, &args, format).await,
            Action::Resume { group, topics } => pause::resume(&admin, &group, &topics, format).await,
            Action::Reset(reset) => reset::run(&admin, &reset, format).await,
            Action::DeleteOffsets { group, topics, consent } => {
                delete_offsets(&admin, &group, &topics, &consent, format).await
            }
            Action::RemoveMembers { group, members, consent, .. } => {
                remove_members(&admin, &group, &members, &consent, format).await
            }
        }
    })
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
    outcomes.print_or(format, "no group matches")
}

async fn delete_offsets(
    admin: &Admin,
    group: &str,
    topics: &[Selection],
    consent: &Consent,
    format: Format,
) -> Result<()> {
    let deletion = OffsetDeletion::new(admin, group, topics).await?;
    consent
        .confirm(&format!("delete the offsets of {group} for {}", select::describe(&deletion.partitions)))?;
    // A coordinator also accepts the deletion of an offset that was never committed.
    let stored = groups::offsets(admin, group, deletion.kind).await.ok().map(|offsets| {
        let name = |of: TopicPartition| match deletion.kind {
            GroupType::Share => of.topic.to_string(),
            _ => of.to_string(),
        };
        offsets.into_keys().map(name).collect::<BTreeSet<_>>()
    });
    let mut outcomes = Outcomes::new();
    for (name, deleted) in deletion.apply(admin).await? {
        match stored.as_ref().is_none_or(|stored| stored.contains(&name)) {
            true => outcomes.add(&name, "deleted", deleted),
            false => {
                outcomes.add_line(&name, "unchanged", format!("unchanged {name}: it has no offset"), deleted)
            }
        }
    }
    outcomes.print(format)
}

async fn remove_members(
    admin: &Admin,
    group: &str,
    names: &[String],
    consent: &Consent,
    format: Format,
) -> Result<()> {
    let members = groups::removable_members(admin, group, names).await?;
    if !members.is_empty() {
        consent.confirm(&format!("remove {} from {group}", plural(members.len(), "member")))?;
    }
    let mut outcomes = Outcomes::new();
    for (member, removed) in members.iter().zip(admin.remove_members(group, &members).await?) {
        let (MemberName::Id(name) | MemberName::Instance(name)) = member;
        outcomes.add(name, "removed", removed);
    }
    outcomes.print_or(format, &format!("group {group} has no members"))
}
