//! Clusters that a seed determines.

use ottla_model::random::Random;

use crate::cluster::{Cluster, GIB, MIB};

pub fn between(random: &mut Random, least: u64, most: u64) -> u64 {
    least + random.below(most - least + 1)
}

/// Returns a size between 1 MiB and 1 GiB; every order of magnitude is as likely.
fn size(random: &mut Random) -> u64 {
    let least = MIB << random.below(10);
    between(random, least, 2 * least)
}

/// Returns a cluster with unequal racks and disks, whose replicas crowd on the first brokers, regardless of racks.
pub fn untidy(random: &mut Random, topics_max: u64) -> Cluster {
    let (brokers, racks, mut cluster) = (between(random, 4, 9), between(random, 1, 4), Cluster::new(""));
    let has_equal_disks = random.below(2) == 0;
    for _ in 0..brokers {
        let capacity = if has_equal_disks { 500 * GIB } else { between(random, 4, 60) * GIB };
        let dirs = if has_equal_disks { 1 } else { between(random, 1, 2) as usize };
        cluster.add_broker((b'a' + random.below(racks) as u8).into(), &vec![capacity; dirs]);
    }
    for topic in 0..between(random, 1, topics_max) {
        let (replication, typical) = (between(random, 1, 3) as usize, size(random));
        for _ in 0..between(random, 1, 12) {
            let mut replicas = Vec::new();
            while replicas.len() < replication {
                let id = 1 + random.below(brokers).min(random.below(brokers + 2)) as i32;
                replicas.extend(Some(id).filter(|id| !replicas.contains(id)));
            }
            let bytes = if random.below(10) == 0 { 0 } else { between(random, typical / 2, typical * 3 / 2) };
            cluster.add(&format!("t{topic}"), &replicas, bytes);
        }
    }
    for (id, broker) in cluster.state.clone().brokers {
        let used =
            cluster.state.partitions().filter_map(|(_, _, it)| it.log_on(id)).map(|log| log.bytes).sum();
        let capacity = broker.log_dirs.unwrap()[0].total_bytes.max(Some(used));
        let dir = cluster.dir(id.0, 0);
        (dir.total_bytes, dir.usable_bytes) = (capacity, capacity);
    }
    cluster
}

/// Returns a balanced cluster of equal brokers in one rack or three, with enough partitions to reach every goal.
pub fn balanced(random: &mut Random) -> Cluster {
    let racks = ["aaa", "aaaa", "aaaaaaa", "abc", "abcabc", "abcabcabc"][random.below(6) as usize];
    let (mut cluster, brokers) = (Cluster::new(racks), Vec::from_iter(1..=racks.len() as i32));
    for topic in 0..between(random, 3, 4) * racks.len() as u64 {
        let (replication, typical) = (between(random, 2, 3) as usize, size(random));
        let first = random.below(brokers.len() as u64) as usize;
        for index in 0..between(random, 3, 16) as usize {
            let replicas: Vec<i32> =
                brokers.iter().copied().cycle().skip(first + index).take(replication).collect();
            cluster.add(&format!("t{topic}"), &replicas, between(random, typical / 2, typical * 3 / 2));
        }
    }
    // With a narrow tolerance, the result is not at the edge of its bounds.
    cluster.carry_out(&cluster.plan("mode=continuous tolerance.percent=2"));
    cluster.copied = 0;
    cluster
}
