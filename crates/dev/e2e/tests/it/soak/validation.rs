//! Schema validation: a second producer sends invalid records to the feeder's topic, and each must be rejected.
//!
//! One that is written all the same also shifts the offsets of the feeder's records, which fails every workload.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use ottla_client::Record;
use ottla_client::admin::ConfigResourceType::Topic;
use ottla_client::blocking::{Admin, Producer};
use ottla_client::model::ErrorCode;
use ottla_e2e::cluster::{TIMEOUT, eventually_within};
use ottla_e2e::registry;

use super::feeder::{EVENTS, SCHEMA, SCHEMA_ID};
use super::run::{PARTITIONS, Run, Workload};
use super::workloads::set_configs;

/// Registers the feeder's schema. The feeder's topic then validates payloads, and `other` only ids.
pub fn prepare(admin: &Admin, registry: SocketAddr, other: &str) -> Result<()> {
    for (topic, payload) in [(EVENTS, "true"), (other, "false")] {
        // The first change waits for the registry's topic and for the transaction coordinator.
        let id = eventually_within(TIMEOUT, || registry::register(registry, topic, "AVRO", SCHEMA))?;
        ensure!(SCHEMA_ID.as_bytes().ends_with(&id.to_be_bytes()), "the first schema has the id {id}");
        let configs = [("confluent.value.schema.validation", "true"), ("schema.validation.payload", payload)];
        set_configs(admin, Topic, topic, &configs)?;
    }
    Ok(())
}

pub fn start(run: &Arc<Run>) {
    let group = Workload::Rejected.alone();
    run.spawn(group, move |run| {
        let producer = Producer::new(&run.config_with(&[("delivery.timeout.ms", "180000")])?)?;
        let values = ["no id".to_owned(), format!("\0\0\0\0\x7f{:0200}", 0), format!("{SCHEMA_ID}too short")];
        for (round, value) in (1..).zip(values.iter().cycle()).take_while(|_| run.pace()) {
            for partition in 0..PARTITIONS {
                match producer.send(Record::to(EVENTS).partition(partition).value(value))?.wait() {
                    Err(error) if error.code() == Some(ErrorCode::InvalidRecord) => {
                        run.report(group, partition, round);
                    }
                    outcome => bail!("the invalid value {value:?} gets {outcome:?} in partition {partition}"),
                }
            }
        }
        Ok(())
    });
}
