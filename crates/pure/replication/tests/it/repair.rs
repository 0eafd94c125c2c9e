//! The choices of a repair, against sources that are described by one character per offset.
//!
//! | character | the source has |
//! |---|---|
//! | `b` | a complete batch |
//! | `s` | the compacted batch that was stored in the damaged bytes |
//! | `c`, `a`, `e` | another compacted batch, an aborted one, the empty one of a loss |
//! | `d` | a complete batch of another leader epoch |
//! | `_`, `g` | a gap that it serves, an unconfirmed gap |
//! | `x`, `o`, `?` | damage, no log there, no response |

use std::ops::Range;

use ottla_model::{NodeId, Offset};
use ottla_replication::repair::{
    Choice, Consent, Content, DamagedRange, Fill, Offered, RangeKind, RangeRepair, Reply, Rule, Source,
};
use proptest::prelude::*;

const ONE: Source = Source::InSync(NodeId(1));
const TWO: Source = Source::InSync(NodeId(2));
const LAGGING: Source = Source::OutOfSync(NodeId(3));
const RANGE: Range<Offset> = Offset(0)..Offset(4);

const PLAIN: DamagedRange =
    DamagedRange { offsets: RANGE, kind: RangeKind::Batches, is_compacted: false, is_compacted_topic: false };
const DIRTY: DamagedRange = DamagedRange { is_compacted_topic: true, ..PLAIN };
const COMPACTED: DamagedRange = DamagedRange { is_compacted: true, ..DIRTY };
const GAP: DamagedRange = DamagedRange { kind: RangeKind::Gap, ..PLAIN };
const EPOCH: DamagedRange = DamagedRange { kind: RangeKind::Epoch, ..PLAIN };

fn reply(log: &str, offset: Offset) -> Reply {
    let rest = log[offset.0 as usize..].trim_start_matches('_');
    let (start, first) = (Offset((log.len() - rest.len()) as i64), rest.chars().next().unwrap_or('b'));
    let until = Offset((log.len() - rest.trim_start_matches(first).len()) as i64);
    let content = match first {
        'g' => return Reply::Gap { until },
        'x' => return Reply::Damaged { until },
        'o' => return Reply::Outside { until },
        '?' => return Reply::Silent,
        's' | 'c' => Content::Compacted,
        'a' => Content::Aborted,
        'e' => Content::GivenUp,
        _ => Content::Complete,
    };
    Reply::Batch(Offered {
        offsets: start..start + 1,
        content,
        has_local_epoch: first != 'd',
        is_stored_next: first == 's',
    })
}

/// Returns the last choice, and for each offset the broker whose batch it uses, `t` for the tier, or `-`. A copy of the
/// prefix reads a source's whole text.
fn attempt(range: DamagedRange, logs: &[(Source, &str)], consent: Option<Consent>) -> (Choice, String) {
    let sources: Vec<_> = logs.iter().map(|(source, _)| *source).collect();
    let log = |source| logs.iter().find(|it| it.0 == source).unwrap().1;
    let ((mut repair, mut choice), mut used) = (RangeRepair::new(range, &sources, consent), Vec::new());
    loop {
        let (rule, end, sources) = match choice {
            Choice::Fill(rule) => (rule, RANGE.end, sources.clone()),
            Choice::CopyPrefix(source) => (Rule::Copy, Offset(log(source).len() as i64), vec![source]),
            _ => break,
        };
        let mut fill = Fill::new(rule, Offset::ZERO..end, &sources, Offset::ZERO, Vec::new());
        used = vec!["-".to_owned(); end.0 as usize];
        while let Some((source, offset)) = fill.next_read() {
            if fill.apply(reply(log(source), offset)) {
                used[offset.0 as usize] = source.replica().map_or("t".to_owned(), |id| id.to_string());
            }
        }
        let outcome = fill.finish();
        if rule == Rule::Copy && outcome.is_intact(sources[0])
            || rule == Rule::Same && outcome.missing.is_empty()
        {
            break;
        }
        choice = repair.filled(&outcome);
    }
    (choice, used.concat())
}

#[track_caller]
fn check(range: DamagedRange, logs: &[(Source, &str)], choice: Choice, used: &str) {
    assert_eq!(attempt(range, logs, None), (choice, used.to_owned()));
}

fn offsets(range: Range<i64>) -> Vec<Range<Offset>> {
    Vec::from_iter(Some(Offset(range.start)..Offset(range.end)))
}

fn wait(missing: Range<i64>, source: Source) -> Choice {
    Choice::Wait { missing: offsets(missing), sources: vec![source] }
}

#[test]
fn splice_takes_each_batch_from_the_best_source_that_has_it() {
    check(PLAIN, &[(Source::Tier, "bbbb"), (LAGGING, "bbxb"), (ONE, "bxxb")], Choice::Splice, "13t1");
    check(PLAIN, &[(ONE, "b???"), (TWO, "obbb")], Choice::Splice, "1222");
}

#[test]
fn batch_of_another_epoch_is_accepted_only_from_the_isr() {
    check(PLAIN, &[(LAGGING, "bbdd"), (Source::Tier, "dddd")], Choice::Lost(offsets(2..4)), "33--");
    check(PLAIN, &[(ONE, "bbdd")], Choice::Splice, "1111");
}

#[test]
fn offsets_are_lost_only_when_every_source_has_responded() {
    check(PLAIN, &[(ONE, "bxxb"), (LAGGING, "????")], wait(1..3, LAGGING), "1--1");
    check(PLAIN, &[(ONE, "bxxb"), (LAGGING, "bboo")], Choice::Lost(offsets(2..3)), "13-1");
    check(PLAIN, &[], Choice::Lost(offsets(0..4)), "----");
}

#[test]
fn loss_on_another_replica_is_not_copied() {
    check(PLAIN, &[(ONE, "beeb"), (TWO, "bbxb")], Choice::Lost(offsets(2..3)), "12-1");
}

#[test]
fn consent_must_cover_the_missing_offsets_and_be_forced_for_a_silent_source() {
    let choice = |other, range, is_forced| {
        attempt(PLAIN, &[(ONE, "bxxb"), (TWO, other)], Some(Consent { offsets: offsets(range), is_forced })).0
    };
    assert_eq!(choice("xxxx", 0..4, false), Choice::GiveUp(offsets(1..3)));
    assert_eq!(choice("xxxx", 1..2, true), Choice::Lost(offsets(1..3)));
    assert_eq!(choice("????", 1..3, false), wait(1..3, TWO));
    assert_eq!(choice("????", 1..3, true), Choice::GiveUp(offsets(1..3)));
    assert_eq!(choice("bbbb", 1..3, true), Choice::Splice);
}

#[test]
fn compacted_range_gets_its_own_batches_or_the_prefix_of_one_intact_replica() {
    check(COMPACTED, &[(ONE, "ssxc"), (TWO, "_css")], Choice::Fill(Rule::Same), "1122");
    check(COMPACTED, &[(ONE, "bbbb")], Choice::CopyPrefix(ONE), "1111");
    check(COMPACTED, &[(ONE, "bbbbx"), (TWO, "c__bb")], Choice::CopyPrefix(TWO), "2--22");
    check(COMPACTED, &[(ONE, "bxbb"), (LAGGING, "bbbb")], wait(0..4, LAGGING), "1311");
}

#[test]
fn range_that_the_sources_have_compacted_is_not_spliced() {
    check(DIRTY, &[(ONE, "b_bb")], Choice::CopyPrefix(ONE), "1-11");
    check(PLAIN, &[(ONE, "bcbb")], Choice::CopyPrefix(ONE), "1111");
    check(DIRTY, &[(ONE, "b_cb"), (TWO, "bbbb")], Choice::Splice, "1221");
}

#[test]
fn salvage_of_a_compacted_range_needs_consent_and_omits_aborted_batches() {
    let (logs, consent) =
        ([(ONE, "caxx"), (TWO, "xxcb")], Consent { offsets: offsets(1..2), is_forced: false });
    check(COMPACTED, &logs, Choice::Lost(offsets(1..2)), "1-22");
    assert_eq!(attempt(COMPACTED, &logs, Some(consent)), (Choice::GiveUp(offsets(1..2)), "1-22".to_owned()));
}

#[test]
fn gap_is_confirmed_if_all_sources_have_responded() {
    check(GAP, &[(ONE, "bb__"), (TWO, "____")], Choice::ConfirmGap, "11--");
    check(GAP, &[(ONE, "gggg"), (TWO, "gggg")], Choice::ConfirmGap, "----");
    check(GAP, &[], Choice::ConfirmGap, "----");
}

#[test]
fn gap_waits_for_a_silent_replica() {
    check(GAP, &[(ONE, "bxbb"), (TWO, "????")], wait(1..2, TWO), "1-11");
    check(GAP, &[(ONE, "bb__"), (TWO, "????")], wait(2..4, TWO), "11--");
    check(GAP, &[(ONE, "gggg"), (TWO, "????")], wait(0..4, TWO), "----");
    check(GAP, &[(ONE, "gg??")], wait(0..4, ONE), "----");
    check(GAP, &[(Source::Tier, "____"), (TWO, "????")], wait(0..4, TWO), "----");
}

#[test]
fn batch_with_a_wrong_epoch_is_kept_once_no_source_can_have_it() {
    check(EPOCH, &[(ONE, "????")], wait(0..4, ONE), "----");
    check(EPOCH, &[(ONE, "xxxx")], Choice::RestoreEpoch, "----");
}

#[test]
fn offsets_below_the_log_start_and_in_confirmed_gaps_are_not_missing() {
    let mut fill = Fill::new(Rule::Splice, RANGE, &[ONE], Offset(1), offsets(2..3));
    while let Some((_, offset)) = fill.next_read() {
        fill.apply(reply("?b_b", offset));
    }
    assert_eq!(fill.finish().missing, []);
}

proptest! {
    #[test]
    fn lost_offsets_are_those_that_no_source_has(one in "[bxoge]{4}", lagging in "[bxoged]{4}") {
        let lost: Vec<i64> = match attempt(PLAIN, &[(ONE, &one), (LAGGING, &lagging)], None).0 {
            Choice::Splice => Vec::new(),
            Choice::Lost(ranges) => ranges.iter().flat_map(|it| it.start.0..it.end.0).collect(),
            choice => panic!("{choice:?}"),
        };
        let has_no_copy = |at: &i64| [&one, &lagging].iter().all(|log| log.as_bytes()[*at as usize] != b'b');
        prop_assert_eq!(lost, Vec::from_iter((0..4).filter(has_no_copy)));
    }
}
