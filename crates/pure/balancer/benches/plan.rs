//! How long the planner takes for 100,000 replicas: `cargo bench -p ottla-balancer`. The aim is under a second.

use std::time::Instant;

use ottla_balancer::{
    BalancerConfig, Broker, History, LogDir, Mode, Partition, ReplicaLog, Snapshot, Topic, plan,
};
use ottla_model::random::Random;
use ottla_model::{NodeId, Uuid};

const PARTITIONS: u64 = 33_334;
const TIB: u64 = 1 << 40;

/// The replicas are on the first `old` brokers, and `new` more are empty.
struct Case {
    name: &'static str,
    old: i32,
    new: i32,
    racks: i32,
    partitions_per_topic: u64,
    retiring: &'static str,
    has_unequal_disks: bool,
}

fn main() {
    let base = Case {
        name: "",
        old: 30,
        new: 0,
        racks: 3,
        partitions_per_topic: 50,
        retiring: "",
        has_unequal_disks: false,
    };
    let cases = [
        Case { name: "30 brokers", ..base },
        Case { name: "30 brokers and a new one", new: 1, ..base },
        Case { name: "30 brokers, one retires", retiring: "0", ..base },
        Case { name: "3 brokers and a new one", old: 3, new: 1, racks: 1, ..base },
        Case { name: "12 brokers and 12 new ones", old: 12, new: 12, ..base },
        Case { name: "201 brokers and 9 new ones", old: 201, new: 9, ..base },
        Case { name: "topics of one partition", new: 3, partitions_per_topic: 1, ..base },
        Case { name: "unequal disks", new: 1, racks: 5, has_unequal_disks: true, ..base },
    ];
    println!("{:<28} {:>8} {:>8} {:>16} {:>16}", "case", "ms", "moves", "copied / gained", "violations left");
    for case in cases {
        let (snapshot, history) = cluster(&case);
        let mut config = BalancerConfig { mode: Mode::Continuous, ..Default::default() };
        config.set("retiring.brokers", case.retiring).expect("the ids are valid");
        let start = Instant::now();
        let plan = plan(&config, &snapshot, &history);
        let ms = start.elapsed().as_millis();
        let gained: u64 = plan.brokers.iter().map(|it| it.after.bytes.saturating_sub(it.before.bytes)).sum();
        let (ratio, left) =
            (plan.bytes() as f64 / gained.max(1) as f64, plan.violations_after.values().sum::<usize>());
        println!("{:<28} {ms:>8} {:>8} {ratio:>16.2} {left:>16}", case.name, plan.moves.len());
    }
}

/// Returns topics with three striped replicas, whose sizes and rates span three orders of magnitude.
fn cluster(case: &Case) -> (Snapshot, History) {
    let (mut snapshot, mut history, mut random) = (Snapshot::default(), History::default(), Random::new(1));
    let mut used = vec![0; (case.old + case.new) as usize];
    for first in (0..PARTITIONS).step_by(case.partitions_per_topic as usize) {
        let (id, mut topic) =
            (Uuid::from_u128(first.into()), Topic { name: format!("t{first}").into(), ..Default::default() });
        let (size, rate) = (1 << (20 + random.below(11)), 1 << (8 + random.below(11)));
        for index in 0..case.partitions_per_topic as i32 {
            let replicas: Vec<NodeId> =
                (0..3).map(|at| NodeId((first as i32 + index + at) % case.old)).collect();
            let bytes = size / 2 + random.below(size);
            replicas.iter().for_each(|id| used[id.0 as usize] += bytes);
            let logs =
                replicas.iter().map(|id| ReplicaLog { broker: *id, bytes, ..Default::default() }).collect();
            let (isr, leader) = (replicas.clone(), Some(replicas[0]));
            topic.partitions.insert(index, Partition { replicas, isr, leader, logs, ..Default::default() });
            history.bytes_in.insert((id, index), rate / 2 + random.below(rate));
        }
        snapshot.topics.insert(id, topic);
    }
    for (id, used) in (0..).zip(used) {
        let total = if case.has_unequal_disks { (1 + random.below(4)) * 8 * TIB } else { 32 * TIB };
        let dir = LogDir { total_bytes: Some(total), usable_bytes: Some(total - used), ..Default::default() };
        let rack = Some((id % case.racks).to_string());
        snapshot.brokers.insert(NodeId(id), Broker { rack, log_dirs: Some(vec![dir]), ..Default::default() });
    }
    (snapshot, history)
}
