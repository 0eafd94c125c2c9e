//! Two of three voters lose their disks and form a new cluster, before the third returns.

use std::path::Path;

use ottla_commit_log::Disk;
use ottla_commit_log::disk::read_file;
use ottla_protocol::api::create_topics::{CreatableTopic, CreateTopicsRequest};
use ottla_runtime::{clock, random};

use super::history::Stopped;
use super::site::{DAMAGED, DIR, Site};
use super::{Replicas, Setting, Stop};

/// Checks that the third keeps its files, whether the new log is shorter or longer, in any of several epochs. Returns
/// the reason with which a node has stopped in each case.
pub fn run_empty_majority(stop: Stop) -> Result<Vec<String>, String> {
    random::set_for_thread(Some(0));
    let reasons =
        Stopped::prepare(Setting { replicas: Replicas::Follows, has_elr: false, stop }).and_then(|stopped| {
            [(1, 1), (1, 99), (2, 99), (4, 1), (4, 99)]
                .into_iter()
                .map(|(elections, partitions)| rejoin(&stopped, elections, partitions))
                .collect()
        });
    random::set_for_thread(None);
    clock::set_for_thread(None);
    reasons
}

fn rejoin(stopped: &Stopped, elections: usize, num_partitions: i32) -> Result<String, String> {
    let (mut site, disk) = (Site::new(stopped.setting, stopped.now_ms), stopped.disks[0].kill());
    site.host(DAMAGED).disk = disk.clone();
    for _ in 0..elections {
        [2, 3].into_iter().try_for_each(|id| site.stop(id, Stop::Killed))?;
        site.start(|id| id != DAMAGED);
        site.wait("the new cluster runs", |site| site.hosts[1..].iter().all(|host| host.node().is_some()))?;
    }
    let topics = vec![CreatableTopic {
        name: "foreign".into(),
        num_partitions,
        replication_factor: 1,
        ..Default::default()
    }];
    site.call(2, CreateTopicsRequest { topics, ..Default::default() }, 7)?;
    let log = || {
        read_file(&disk, &Path::new(DIR).join("__cluster_metadata-0/00000000000000000000.log"))
            .unwrap_or_default()
    };
    let dirs = || Vec::from_iter(disk.list(Path::new(DIR)).into_iter().flatten().filter(|it| it.is_dir));
    let (old_log, old_dirs) = (log(), dirs());
    site.start(|_| true);
    // If the old node is elected, the new ones stop instead.
    site.wait("a node stops", |site| site.hosts.iter().any(|host| host.ended().is_some()))?;
    let is_kept = !old_log.is_empty() && log().starts_with(&old_log) && dirs() == old_dirs;
    let reason = site.hosts.iter().find_map(|host| Some(format!("node {}: {}", host.id, host.ended()?)));
    reason
        .filter(|_| is_kept && !log().windows(7).any(|it| it == b"foreign"))
        .ok_or_else(|| "the old node's files have changed".to_owned())
}
