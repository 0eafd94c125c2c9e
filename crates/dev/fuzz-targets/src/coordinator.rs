//! Loads arbitrary records into the group, share or transaction coordinator, and runs its first timers.
//!
//! The first byte selects the coordinator. Keys and values follow, each after a 16-bit length; an empty value is a
//! tombstone. Skipped and rejected records must not change what the coordinator appends, and its appends must replay.

use std::iter;
use std::sync::Arc;

use bytes::Bytes;
use ottla_coordinator::group::GroupCoordinator;
use ottla_coordinator::share::ShareCoordinator;
use ottla_coordinator::transaction::TransactionCoordinator;
use ottla_coordinator::{Event, Record, Replayed, StateMachine};
use ottla_model::{Millis, Now, Offset};

/// Shortly after the seeds were written.
const LOADED: Millis = Millis(1_795_364_800_000);
/// A minute, an hour and a month: enough for sessions, transactions and offsets to expire.
const TICKS_AFTER_MS: [i64; 3] = [60_000, 3_600_000, 2_592_000_000];

pub fn check(input: &[u8]) {
    let Some((kind, mut rest)) = input.split_first() else { return };
    let mut field = || {
        let length = u16::from_be_bytes(rest.split_off(..2)?.try_into().ok()?);
        rest.split_off(..usize::from(length)).map(Bytes::copy_from_slice)
    };
    let next = || Some(Record { key: field()?, value: Some(field()?).filter(|value| !value.is_empty()) });
    let log = iter::from_fn(next).collect();
    match kind % 3 {
        0 => check_log::<GroupCoordinator>(log),
        1 => check_log::<ShareCoordinator>(log),
        _ => check_log::<TransactionCoordinator>(log),
    }
}

fn check_log<M: StateMachine<Config: Default>>(log: Vec<Record>) {
    let (machine, applied) = replay::<M>(log);
    let appended = run(machine);
    assert_eq!(run(replay::<M>(applied.clone()).0), appended, "a skipped record has an effect");
    let log = [applied, appended].concat();
    assert_eq!(replay::<M>(log.clone()).1, log, "an appended record does not replay");
}

/// Returns the loaded machine and the records that it applied.
fn replay<M: StateMachine<Config: Default>>(log: Vec<Record>) -> (M, Vec<Record>) {
    let (mut machine, mut applied) = (M::empty(&M::Config::default(), 1), Vec::new());
    for record in log {
        let offset = Offset(applied.len() as i64);
        if let Ok(Replayed::Applied) = machine.replay(offset, None, &record.key, record.value.as_ref()) {
            applied.push(record);
        }
    }
    (machine, applied)
}

/// Starts the machine, lets time pass, and returns the records that it appends.
fn run(mut machine: impl StateMachine) -> Vec<Record> {
    let mut appends = machine.on_loaded(Now::at(LOADED.0), &Arc::default()).appends;
    for after_ms in TICKS_AFTER_MS {
        appends.extend(machine.step(Now::at(LOADED.0 + after_ms), Event::Tick).appends);
    }
    appends.into_iter().flat_map(|append| append.records).collect()
}
