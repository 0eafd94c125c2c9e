//! Migrations of the znodes that real clusters left. `testdata/README.md` describes them.

mod directories;
mod translation;

use ottla_zk_client::protocol::Stat;
use ottla_zk_client::{Znode, Znodes};
use ottla_zk_migration::{Cluster, translate};

const KAFKA_2_8: &str = include_str!("../../testdata/kafka-2.8.2.txt");
const KAFKA_3_9: &str = include_str!("../../testdata/kafka-3.9.1.txt");

fn parse(recording: &str) -> Znodes {
    let znode = |line: &str| {
        let fields: Vec<&str> = line.splitn(6, ' ').collect();
        let [czxid, mzxid, pzxid] = [2, 3, 4].map(|at| fields[at].parse().unwrap());
        let stat = Stat { version: fields[1].parse().unwrap(), czxid, mzxid, pzxid, ..Stat::default() };
        (fields[0].to_owned(), Znode { data: fields.get(5).unwrap_or(&"").as_bytes().to_vec(), stat })
    };
    recording.lines().map(znode).collect()
}

fn cluster(znodes: &Znodes) -> Cluster {
    translate(znodes, &["other-secret".into(), "encoder-secret".into()]).unwrap()
}

/// Returns the cluster of Kafka 3.9 with these znodes added or replaced.
fn cluster_with(changes: &[(&str, &str)]) -> Cluster {
    let mut znodes = parse(KAFKA_3_9);
    for (path, data) in changes {
        znodes.entry((*path).to_owned()).or_default().data = data.as_bytes().to_vec();
    }
    cluster(&znodes)
}

#[track_caller]
fn assert_only(messages: &[String], part: &str) {
    assert!(matches!(messages, [only] if only.contains(part)), "expected {part:?}, got {messages:#?}");
}
