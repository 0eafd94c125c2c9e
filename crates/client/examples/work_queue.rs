//! Works through a queue of jobs as a member of a share group: `cargo run --example work_queue -- localhost:9092 jobs
//! workers`. Start it several times to share the work, even if the topic has only one partition.
//!
//! A job is a number to square. An optional fourth argument is the number of jobs after which to stop. A new group
//! starts at the end of the topic, unless its config `share.auto.offset.reset` is `earliest`.

use std::io::Write;
use std::time::Duration;

use ottla_client::blocking::ShareConsumer;
use ottla_client::{Acknowledgement, ClientConfig, RecordRef};

fn main() -> anyhow::Result<()> {
    run(&std::env::args().skip(1).collect::<Vec<_>>())
}

pub fn run(arguments: &[String]) -> anyhow::Result<()> {
    let [bootstrap, topic, group, rest @ ..] = arguments else {
        anyhow::bail!("usage: work_queue BOOTSTRAP TOPIC GROUP [JOBS]");
    };
    let limit: usize = rest.first().map_or(Ok(usize::MAX), |limit| limit.parse())?;
    let config = ClientConfig::builder(bootstrap)
        .group(group)
        .set("share.acknowledgement.mode", "explicit")
        // Take few jobs at a time, so that they are done before their locks expire.
        .set("share.acquire.mode", "record_limit")
        .max_poll_records(10)
        .build()?;
    let mut consumer = ShareConsumer::new(&config)?;
    consumer.subscribe([topic])?;
    let mut count = 0;
    while count < limit {
        for job in &consumer.poll(Duration::from_secs(1))? {
            consumer.acknowledge(&job, work(&job))?;
            count += 1;
        }
        for (partition, result) in consumer.commit()? {
            if let Err(error) = result {
                eprintln!("jobs of {partition} may be done again: {error}");
            }
        }
    }
    Ok(consumer.close()?)
}

fn work(job: &RecordRef<'_>) -> Acknowledgement {
    let Ok(number) = String::from_utf8_lossy(job.value().unwrap_or_default()).parse::<i32>() else {
        eprintln!("job {} of {} is not a number", job.offset(), job.topic_partition());
        return Acknowledgement::Reject;
    };
    match writeln!(std::io::stdout(), "{number} squared is {}", i64::from(number).pow(2)) {
        Ok(()) => Acknowledgement::Accept,
        // Another worker may succeed.
        Err(_) => Acknowledgement::Release,
    }
}
