//! A tiered topic whose segments expire in the store, and tiered topics that are deleted.
//!
//! Scans of the first find every record that is younger than its retention, although the brokers keep only seconds.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use ottla_client::admin::{NewTopic, OffsetSpec};
use ottla_client::blocking::Admin;
use ottla_client::model::{ErrorCode, TopicPartition};

use super::cleanup;
use super::feeder::Feeder;
use super::run::{Run, Workload};
use super::workloads::new_topic;

pub const TIERED: &str = "tiered";
pub const RETENTION: Duration = Duration::from_secs(60);
pub const CONFIGS: &[(&str, &str)] =
    &[("remote.storage.enable", "true"), ("local.retention.ms", "1000"), ("segment.ms", "5000")];
/// The least time for which a topic is written before it is deleted.
const LIFETIME: Duration = Duration::from_secs(20);

pub fn prepare(admin: &Admin) -> Result<()> {
    let retention_ms = RETENTION.as_millis().to_string();
    let topic = new_topic(TIERED, &[CONFIGS, &[("retention.ms", &retention_ms)]].concat());
    Ok(admin.create_topic(&NewTopic { assignments: vec![vec![1, 2], vec![2, 3], vec![3, 1]], ..topic })?)
}

pub fn start(run: &Arc<Run>) {
    cleanup::start_expiring(run, Workload::Tiered.alone(), TIERED, RETENTION);
    let group = Workload::Deleted.alone();
    run.spawn(group, move |run| {
        let admin = Admin::new(run.config())?;
        for count in (1..).take_while(|_| run.pace()) {
            let name = format!("deleted-{count}");
            complete(run, ErrorCode::TopicAlreadyExists, || admin.create_topic(&new_topic(&name, CONFIGS)))?;
            write_until_tiered(run, &admin, &name)?;
            complete(run, ErrorCode::UnknownTopicOrPartition, || admin.delete_topic(&name))?;
            run.report_all(group, count);
        }
        Ok(())
    });
}

fn write_until_tiered(run: &Run, admin: &Admin, topic: &str) -> Result<()> {
    let (mut feeder, begun) = (Feeder::new(run, topic)?, Instant::now());
    let is_tiered = || -> Result<bool> {
        let mut found = admin.list_offsets(&[TopicPartition::new(topic, 0)], OffsetSpec::LatestTiered);
        Ok(run.tolerate(found.pop_first().expect("one partition was requested").1)?.flatten().is_some())
    };
    while run.pace() && !(begun.elapsed() > LIFETIME && is_tiered()?) {
        feeder.write_round(|_| None)?;
    }
    Ok(())
}

/// Repeats a request until it succeeds, or fails with `done` because an attempt without a response has succeeded.
fn complete(run: &Run, done: ErrorCode, request: impl Fn() -> ottla_client::Result<()>) -> Result<()> {
    let attempt = || request().or_else(|error| if error.code() == Some(done) { Ok(()) } else { Err(error) });
    while run.tolerate(attempt())?.is_none() && run.pace() {}
    Ok(())
}
