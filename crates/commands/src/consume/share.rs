//! `ottla consume --share`: prints records as a member of a share group.
//!
//! A record is acknowledged only after it was written. All others are released when the consumer closes.

use anyhow::{Context, Result};
use ottla_admin::selection;
use ottla_client::config::CONSUMER;
use ottla_client::{Acknowledgement, ShareConsumer, Waiting};

use super::Args;
use super::layout::Layout;
use super::output::{Output, POLL};
use super::range::Range;
use crate::exit::usage;
use crate::interrupt::Interrupt;

/// The value of `--ack`.
#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Ack {
    /// The record is done
    Accept,
    /// The record is delivered again, until it reaches the group's delivery limit
    Release,
    /// The record is not delivered again, and goes to the group's dead-letter topic if there is one
    Reject,
}

pub async fn run(args: &Args, group: &str) -> Result<()> {
    for (is_given, reason) in [
        (args.range()? != Range::default(), "--offset does not apply; use `ottla groups reset --share`"),
        (args.until_end, "--until-end does not apply, because records are delivered again; use --count"),
        (args.read_committed, "--read-committed does not apply; set the group config share.isolation.level"),
        (args.include_delayed, "--include-delayed does not apply; each record is delivered when it is due"),
    ] {
        if is_given {
            return usage(format!("in a share group, {reason}"));
        }
    }
    let mut own = vec![("allow.auto.create.topics", "false")];
    // Every record that is acquired but not printed would use up one of its deliveries.
    let limit = args.count.map(|count| count.clamp(1, 500).to_string());
    if let Some(limit) = &limit {
        own.extend([("share.acquire.mode", "record_limit"), ("max.poll.records", limit)]);
    }
    let mut config = args.connection.config(&[CONSUMER], &own)?;
    config.set("group.id", group)?.set("share.acknowledgement.mode", "explicit")?;
    let layout = Layout::of(args, &config)?;
    let admin = args.connection.admin_with(&config).await?;
    let wanted = selection::resolve(&admin, &args.topics).await?;
    let mut consumer = ShareConsumer::with_client(admin.client().clone(), &config)?;
    consumer.subscribe(args.whole_topics(&wanted)?)?;
    consumer.set_acknowledgement_callback(|acknowledged| {
        if let Err(error) = &acknowledged.result {
            warning!("printed records of {} may be delivered again: {error}", acknowledged.partition);
        }
    });
    let acknowledgement = match args.ack {
        None | Some(Ack::Accept) => Acknowledgement::Accept,
        Some(Ack::Release) => Acknowledgement::Release,
        Some(Ack::Reject) => Acknowledgement::Reject,
    };
    let joining = admin.client().waiting(&format!("joining share group {group}"));
    let read =
        read(&mut consumer, Output::open(args, layout, args.count, false)?, acknowledgement, joining).await;
    // Even after an error, acknowledge what was printed and leave the group.
    let closed = consumer.close().await;
    read?;
    Ok(closed?)
}

async fn read(
    consumer: &mut ShareConsumer,
    mut output: Output,
    acknowledgement: Acknowledgement,
    joining: Waiting,
) -> Result<()> {
    let mut joining = Some(joining);
    let mut interrupt = Interrupt::listen().context("install signal handlers")?;
    while !output.is_full() {
        let Some(records) = output.next(&mut interrupt, consumer.poll(POLL)).await? else { break };
        drop(joining.take_if(|_| !consumer.assignment().is_empty()));
        let mut written = 0;
        for record in &records {
            if output.is_full() {
                break;
            }
            output.write(&record)?;
            written += 1;
        }
        output.flush()?;
        records.iter().take(written).try_for_each(|record| consumer.acknowledge(&record, acknowledgement))?;
    }
    Ok(())
}
