//! Mirrors of tiered topics.

use std::fs;

use ottla_poll::until_eq;
use ottla_timers::Timer;
use rustix::process::Signal;
use serde_json::json;

use super::{ON_DEMAND, Site, fill};
use crate::commands::{broker, json, prints, produce, remarks};
use crate::node::Home;

impl Site {
    fn tiered(home: Home) -> Self {
        Self::launch(
            home,
            &["--data", "data", "--tiered"],
            &[ON_DEMAND, "remote.log.manager.task.interval.ms=100", "log.retention.check.interval.ms=100"],
        )
    }

    /// Stops the node cleanly, runs a command in its directory, and starts it again.
    fn restart_after(mut self, command: &str) -> Self {
        self.node.stop(Signal::TERM);
        assert!(self.home.shell(command).status().unwrap().success());
        Self::tiered(self.home)
    }

    /// Waits until the records of `t` before this offset are only in the tier.
    fn tier(&self, end: i64) {
        prints(&self.at, "topics set t remote.storage.enable=true local.retention.ms=100 --yes");
        until_eq(json!(end), || {
            json(&self.at, "topics describe t")[0]["partitions"][0]["local_start"].take()
        });
    }

    fn copy_from(&self, source: &str) {
        self.mirror(source);
        prints(&self.at, "mirrors start m t");
        self.await_rows("lag", json!([[0]]));
    }
}

#[test]
fn stopped_topic_on_an_older_disk_continues_after_its_tier() {
    let (source, site) = (broker(), Site::tiered(Home::new()));
    fill(&source.bootstrap_servers(), "t", 3);
    site.copy_from(&source.bootstrap_servers());
    prints(&site.at, "mirrors stop m --force --yes");
    prints(&site.at, "topics set t segment.ms=100");
    site.tier(3);
    let site = site.restart_after("mkdir old && cp -a data/t-0 data/__remote_log_metadata-* old");
    produce(&site.at, "produce t", "y\ny\n");
    site.tier(5);
    let site = site.restart_after("rm -r data/t-0 data/__remote_log_metadata-* && mv old/* data");
    until_eq(json!(5), || json(&site.at, "topics describe t")[0]["partitions"][0]["local_start"].take());
}

#[test]
fn tier_is_replaced_only_if_the_source_can_read_its_oldest_record() {
    let _timer = Timer::MirrorTierRead.set_ms(500);
    let (source, site) = (Site::tiered(Home::new()), Site::tiered(Home::new()));
    fill(&source.at, "t", 1);
    site.copy_from(&source.at);
    source.tier(1);
    prints(&source.at, "topics set t local.retention.ms=1d --yes");
    produce(&source.at, "produce t", "y\n");
    site.await_rows("destination_offset", json!([[2]]));
    prints(&site.at, "mirrors stop m --force --yes");
    produce(&site.at, "produce t", "diverged\n");
    site.tier(3);

    let [store, away] = ["data-tier", "away"].map(|name| source.home.path().join(name));
    fs::rename(&store, &away).unwrap();
    let timer = Timer::MirrorObstacle.set_ms(0);
    remarks(&site.at, "mirrors start m t --truncate --yes", 1, "cannot compare t-0");
    drop(timer);
    fs::rename(away, store).unwrap();
    remarks(&site.at, "mirrors start m t --truncate --yes", 0, "all records of t-0 are deleted");
    site.await_rows("destination_offset lag", json!([[2, 0]]));
}
