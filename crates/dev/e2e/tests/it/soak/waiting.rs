//! Records that must not be delivered early: those of a delayed topic, and those that a share group has released.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use ottla_client::admin::ConfigResourceType::{Group, Topic};
use ottla_client::blocking::Admin;

use super::features::DELAYED;
use super::reader::{self, Delay};
use super::run::{Run, Workload};
use super::shares;
use super::site::Site;
use super::workloads::{self, set_configs};

/// The delay and the back-off. Each outlasts the election of a leader after a kill.
const WAIT: Duration = Duration::from_secs(12);

pub fn start(source: &mut Site, run: &Arc<Run>) -> Result<()> {
    let (admin, wait) = (Admin::new(&source.config)?, WAIT.as_millis().to_string());
    let delay = [("delivery.delay.ms", &*wait), ("message.timestamp.type", "LogAppendTime")];
    set_configs(&admin, Topic, DELAYED, &delay)?;
    let backoff = [("share.redelivery.backoff.ms", &*wait), ("share.redelivery.backoff.multiplier", "1")];
    let group = Workload::Retried.alone();
    set_configs(&admin, Group, &group.to_string(), &[&shares::GROUP_CONFIGS[..], &backoff].concat())?;
    workloads::await_applied(&mut source.cluster)?;

    reader::start(run, Workload::Delayed.alone(), &source.config, DELAYED, Delay::OfTopic(WAIT));
    shares::start_group(run, group, WAIT);
    Ok(())
}
