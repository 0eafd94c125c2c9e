//! Delivery in key order.

use ottla_model::Offset;

use crate::leader::{ACCEPT, Leader, RELEASE};

/// Returns a leader in key order, with one batch. `-` is a null key.
fn leader(keys: &str) -> Leader {
    let mut leader = Leader::new(1, keys.len() as i64);
    leader.config.is_ordered = true;
    leader.keys =
        (0..).zip(keys.bytes()).filter(|(_, key)| *key != b'-').map(|(at, key)| (at, key.into())).collect();
    leader
}

#[test]
fn record_is_delivered_only_when_the_acceptance_of_its_predecessor_is_stored() {
    let mut leader = leader("aab--ab");
    assert_eq!(leader.fetch("m", 500), [(0, 0, 1), (2, 4, 1)]);
    let waiting = leader.partition.waiting(&leader.config);
    assert_eq!((waiting.held_records, waiting.held_by), (3, Some(Offset(0))));
    leader.stage("m", 0, 0, &[ACCEPT]).unwrap();
    leader.partition.take_write(leader.now).unwrap();
    assert_eq!(leader.fetch("n", 500), []);
    leader.partition.write_failed(leader.now, &leader.config);
    assert_eq!(leader.fetch("n", 500), []);
    leader.acknowledge("m", 0, 0, &[ACCEPT]);
    leader.acknowledge("m", 2, 2, &[RELEASE]);
    assert_eq!(leader.fetch("n", 500), [(1, 1, 1), (2, 2, 2)]);
}

#[test]
fn last_expired_lock_holds_the_successor_until_it_is_stored() {
    let mut leader = leader("aa");
    leader.config.delivery_count_max = 2;
    for count in 1..=2 {
        leader.write();
        assert_eq!(leader.fetch("m", 500), [(0, 0, count)]);
        leader.wait(30_000);
    }
    assert_eq!((leader.start(), leader.fetch("m", 500)), (1, vec![]));
    leader.write().unwrap();
    assert_eq!(leader.fetch("m", 500), [(1, 1, 1)]);
}

#[test]
fn record_that_only_the_leader_has_deleted_holds_its_successor_until_that_is_stored() {
    for (is_compacted, was_delivered) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut leader = leader("aa");
        leader.batches = vec![0..1, 1..2];
        if was_delivered {
            assert_eq!(leader.fetch("m", 500), [(0, 0, 1)]);
            leader.acknowledge("m", 0, 0, &[RELEASE]);
        }
        if is_compacted {
            leader.batches.remove(0);
        } else {
            leader.log_start = 1;
        }
        assert_eq!([(); 2].map(|()| leader.fetch("m", 500).len()), [0, 0]);
        leader.partition.take_write(leader.now).unwrap();
        assert_eq!(leader.fetch("m", 500), []);
        leader.partition.write_failed(leader.now, &leader.config);
        assert_eq!(leader.fetch("m", 500), []);
        leader.wait(500);
        leader.write().unwrap();
        assert_eq!(leader.fetch("m", 500), [(1, 1, 1)]);

        // The next leader still has the record.
        (leader.batches, leader.log_start) = (vec![0..1, 1..2], 0);
        leader.reload();
        assert_eq!(leader.fetch("m", 500), [(1, 1, 1)]);
    }
}

#[test]
fn gap_that_was_skipped_without_order_holds_its_successor_only_after_a_switch_to_key_order() {
    for (is_compacted, is_ordered) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut leader = leader("aa");
        (leader.batches, leader.config.is_ordered) = (vec![0..1, 1..2], false);
        if is_compacted {
            leader.batches.remove(0);
        } else {
            leader.log_start = 1;
        }
        let read = leader.read(500).unwrap();
        assert_eq!(leader.acquire("m", 0, &read), []);
        assert!(leader.start() == 1 && leader.write().is_none());

        leader.config.is_ordered = is_ordered;
        if is_ordered {
            assert_eq!(leader.fetch("m", 500), []);
            leader.wait(500);
            assert_eq!(leader.write().unwrap().start_offset, Offset(1));
        }
        assert_eq!(leader.fetch("m", 500), [(1, 1, 1)]);
    }
}

#[test]
fn aborted_records_hold_no_successor() {
    let mut leader = leader("aaa");
    (leader.batches, leader.aborted) = (vec![0..1, 1..2, 2..3], vec![0..1, 1..2]);
    assert_eq!(leader.fetch("m", 500), [(2, 2, 1)]);
}

#[test]
fn each_member_gets_a_fair_share_of_the_keys() {
    let mut leader = leader("abcdefghij");
    leader.config.session_count = 3;
    let shares = ["m", "n", "o"].map(|member| leader.fetch(member, 500));
    assert_eq!(shares, [[(0, 3, 1)], [(4, 7, 1)], [(8, 9, 1)]]);
}

#[test]
fn failing_key_does_not_occupy_every_response_of_a_single_member() {
    let mut leader = leader(&format!("{}b", "a".repeat(500)));
    assert_eq!(leader.fetch("m", 500), [(0, 0, 1)]);
    leader.acknowledge("m", 0, 0, &[RELEASE]);
    assert_eq!([(); 2].map(|()| leader.fetch("m", 500)), [[(500, 500, 1)], [(0, 0, 2)]]);
}

#[test]
fn key_with_a_backlog_does_not_delay_a_distant_one() {
    let mut leader = leader(&format!("{}b", "a".repeat(400)));
    assert_eq!(leader.fetch("m", 500), [(0, 0, 1)]);
    leader.acknowledge("m", 0, 0, &[ACCEPT]);
    assert_eq!([(); 2].map(|()| leader.fetch("m", 500)), [[(400, 400, 1)], [(1, 1, 1)]]);
}

#[test]
fn full_index_stops_the_walk_inside_a_batch() {
    let mut leader = leader("aaaaab");
    leader.config.spans_max = 10;
    assert_eq!([(); 2].map(|()| leader.fetch("m", 500)), [vec![(0, 0, 1)], vec![]]);
    assert!(leader.partition.waiting(&leader.config).is_index_full);
    assert_eq!(leader.partition.next_fetch(1, &leader.config), None);
    leader.acknowledge("m", 0, 0, &[ACCEPT]);
    assert_eq!(leader.fetch("m", 500), [(1, 1, 1), (5, 5, 1)]);
}

#[test]
fn order_applies_from_the_next_delivery_also_to_released_offsets_without_a_record() {
    let mut leader = leader("aaaa");
    leader.config.is_ordered = false;
    leader.mode = ottla_delivery::AcquireMode::RecordLimit;
    leader.batches = vec![0..1, 2..4];
    assert_eq!(leader.fetch("m", 3), [(0, 2, 1)]);
    leader.config.is_ordered = true;
    assert_eq!(leader.fetch("n", 500), []);
    leader.acknowledge("m", 0, 2, &[RELEASE]);
    assert_eq!(leader.fetch("n", 500), [(0, 0, 2)]);
    leader.acknowledge("n", 0, 0, &[ACCEPT]);
    assert_eq!(leader.start(), 2);
    leader.config.is_ordered = false;
    leader.maintain();
    assert_eq!((leader.fetch("n", 500), leader.partition.key_count()), (vec![(2, 2, 2), (3, 3, 1)], 0));
}

#[test]
fn paused_partition_delivers_nothing_and_takes_acknowledgements() {
    for is_ordered in [false, true] {
        let mut leader = leader("ab");
        (leader.config.is_ordered, leader.mode) = (is_ordered, ottla_delivery::AcquireMode::RecordLimit);
        assert_eq!(leader.fetch("m", 1), [(0, 0, 1)]);
        leader.config.is_paused = true;
        assert_eq!((leader.partition.next_fetch(1, &leader.config), leader.fetch("m", 1)), (None, vec![]));
        leader.acknowledge("m", 0, 0, &[ACCEPT]);
        leader.config.is_paused = false;
        assert_eq!(leader.fetch("m", 1), [(1, 1, 1)]);
    }
}
