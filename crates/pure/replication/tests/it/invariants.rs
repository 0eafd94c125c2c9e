//! Misuse by a caller triggers the leader's assertions. Odd metadata and follower fetches do not.

use ottla_model::{BrokerEpoch, LeaderEpoch, Monotonic, NodeId, Offset, PartitionEpoch};
use ottla_replication::{FollowerFetch, Leader, LeaderConfig, LogOffsets, Registration};

const NOW: Monotonic = Monotonic(1);

fn registration(isr: &[i32]) -> Registration {
    Registration {
        replicas: vec![NodeId(1), NodeId(2)],
        isr: isr.iter().copied().map(NodeId).collect(),
        leader: NodeId(1),
        leader_epoch: LeaderEpoch(3),
        partition_epoch: PartitionEpoch(0),
    }
}

/// Returns node 1 as the leader of a log that ends at offset 10.
fn leader(isr: &[i32], high_watermark: i64) -> Leader {
    let end = Offset(10);
    let log = LogOffsets { start: Offset(0), high_watermark: Offset(high_watermark), end, synced: end };
    let config = LeaderConfig { min_insync_replicas: 1, lag_ms_max: 30_000, durable: false };
    Leader::new(NodeId(1), &registration(isr), log, config, NOW).0
}

#[test]
#[should_panic(expected = "log start 0, high watermark 11, log end 10")]
fn high_watermark_past_the_log_end_panics() {
    leader(&[1, 2], 11);
}

#[test]
#[should_panic(expected = "log end offset went back from 10 to 9")]
fn shrinking_log_of_a_leader_panics() {
    leader(&[1, 2], 5).appended(Offset(9), NOW);
}

#[test]
#[should_panic(expected = "registration of leader epoch 4 applied to the leader of epoch 3")]
fn registration_of_another_leader_epoch_panics() {
    let newer = Registration { leader_epoch: LeaderEpoch(4), ..registration(&[1]) };
    let _ = leader(&[1, 2], 5).update(&newer, NOW);
}

#[test]
fn inconsistent_isr_and_fetch_offsets_keep_the_high_watermark_within_the_log() {
    for isr in [&[][..], &[2], &[1, 9], &[1, 2]] {
        let mut leader = leader(isr, 5);
        for offset in [Offset(-5), Offset::MAX, Offset(0)] {
            let fetch = FollowerFetch {
                replica: NodeId(2),
                broker_epoch: BrokerEpoch::NONE,
                offset,
                log_start: offset,
            };
            let _ = leader.fetched(fetch, true, NOW).unwrap();
            leader.shrink(Monotonic(100_000));
            assert!((5..=10).contains(&leader.high_watermark().0), "ISR {isr:?}, fetch at {offset}");
        }
    }
}
