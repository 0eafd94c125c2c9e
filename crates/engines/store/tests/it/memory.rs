//! The store in memory, and its faults.

use std::time::Duration;

use ottla_store::{Fault, MemoryStore, Outcome, Store, StoreErrorKind};
use tokio::time::Instant;

use crate::contract;

#[tokio::test]
async fn memory_store_keeps_the_contract() {
    contract::check(&*MemoryStore::new()).await;
}

#[tokio::test(start_paused = true)]
async fn fault_delays_a_call_and_fails_it_before_or_after_its_effect() {
    let (store, delay, started) = (MemoryStore::new(), Duration::from_secs(7), Instant::now());
    store.set_faults(move |action, key| match (action, key) {
        ("write", "lost") => Fault { delay, outcome: Outcome::FailAfterEffect },
        _ => Fault { outcome: Outcome::Fail, ..Fault::default() },
    });
    contract::check_failing(&*store, StoreErrorKind::Unavailable).await;
    store.put("lost", "x".into()).await.unwrap_err();
    assert_eq!((store.keys(), store.calls(), started.elapsed()), (vec!["lost".to_owned()], 7, delay));
}

#[tokio::test]
async fn denied_call_changes_nothing() {
    let store = MemoryStore::new();
    store.set_faults(|_, _| Fault { outcome: Outcome::Deny, ..Fault::default() });
    contract::check_failing(&*store, StoreErrorKind::Denied).await;
    assert!(store.keys().is_empty());
}
