//! Share groups, whose members release every tenth record at its first delivery, and accept all other deliveries.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ottla_client::Acknowledgement::{Accept, Release};
use ottla_client::admin::ConfigResourceType;
use ottla_client::blocking::{Admin, ShareConsumer};

use super::checkers::ShareLedger;
use super::feeder::{self, EVENTS, KEYS};
use super::groups::POLL;
use super::run::{Group, PARTITIONS, Run, Workload, lock};
use super::site::Site;
use super::workloads::{self, set_configs};

/// The delivery limit is the highest allowed, because members that leave or lose their connection use up deliveries.
pub const GROUP_CONFIGS: [(&str, &str); 3] = [
    ("share.auto.offset.reset", "earliest"),
    ("share.record.lock.duration.ms", "15000"),
    ("share.delivery.count.limit", "10"),
];

type Ledgers = Mutex<[ShareLedger; PARTITIONS as usize]>;

pub fn start(run: &Arc<Run>) {
    Workload::Share.groups().for_each(|group| start_group(run, group, Duration::ZERO));
}

/// Starts a group in key order.
pub fn start_ordered(source: &mut Site, run: &Arc<Run>) -> Result<()> {
    let (admin, group) = (Admin::new(&source.config)?, Workload::Ordered.alone());
    let configs = [&GROUP_CONFIGS[..], &[("share.delivery.order", "key")]].concat();
    set_configs(&admin, ConfigResourceType::Group, &group.to_string(), &configs)?;
    workloads::await_applied(&mut source.cluster)?;
    start_group(run, group, Duration::ZERO);
    Ok(())
}

/// Starts the members of a group that is configured with this back-off.
pub fn start_group(run: &Arc<Run>, group: Group, backoff: Duration) {
    let ledgers = Ledgers::default();
    run.spawn_members(group, move |run, stays| member(run, group, backoff, &ledgers, stays));
}

fn member(
    run: &Run,
    group: Group,
    backoff: Duration,
    ledgers: &Ledgers,
    stays: &dyn Fn() -> bool,
) -> Result<()> {
    let mut consumer = ShareConsumer::new(&run.config_with(&[
        ("group.id", &group.to_string()),
        ("share.acknowledgement.mode", "explicit"),
        // More than a group may have in flight, so each poll empties the client's buffer.
        ("max.poll.records", "10000"),
    ])?)?;
    consumer.subscribe([EVENTS])?;
    // The lock of a buffered record may end, and another member may then accept it. The records of a poll have arrived
    // after the start of the previous one.
    let mut arrived_after = Instant::now();
    while stays() {
        let begun = Instant::now();
        let Some(records) = run.tolerate(consumer.poll(POLL))? else { continue };
        // Before the first acceptance, so that a poll cannot have two records with one key.
        for record in records.iter().filter(|_| group.workload == Workload::Ordered) {
            lock(ledgers)[record.partition() as usize]
                .check_order(feeder::number(&record)? - KEYS, Instant::now())
                .with_context(|| feeder::position(&record))?;
        }
        let mut acknowledged = Vec::new();
        for record in &records {
            let number = feeder::number(&record)?;
            let ledger = &mut lock(ledgers)[record.partition() as usize];
            ledger.deliver(number, arrived_after).with_context(|| feeder::position(&record))?;
            // Only a first delivery may have been in a buffer since before the release.
            let (is_first, now) = (record.delivery_count() == Some(1), Instant::now());
            ledger
                .check_pause(number, if is_first { arrived_after } else { now }, now)
                .with_context(|| feeder::position(&record))?;
            let is_released = number % 10 == 3 && is_first;
            consumer.acknowledge(&record, if is_released { Release } else { Accept })?;
            if !is_released {
                ledger.accept(number, begun);
            }
            acknowledged.push((record.topic_partition(), number, is_released));
        }
        arrived_after = begun;
        let results = consumer.commit()?;
        let (now, mut ledgers) = (Instant::now(), lock(ledgers));
        acknowledged.retain(|(of, ..)| results.get(*of) == Some(&Ok(())));
        for (of, number, is_released) in acknowledged {
            match is_released {
                true => ledgers[of.partition as usize].pause(number, now..begun + backoff),
                false => ledgers[of.partition as usize].confirm(number, now),
            }
        }
        for (of, result) in results {
            run.report(group, of.partition, ledgers[of.partition as usize].unaccepted);
            if let Err(error) = result {
                run.progress().count_error(&error);
            }
        }
    }
    if let Err(error) = consumer.close() {
        run.progress().count_error(&error);
    }
    Ok(())
}
