//! The eviction from tables that callers share.

use std::collections::HashMap;
use std::time::Duration;

use ottla_http::Party;
use ottla_registry::internals::{Entry, insert};
use tokio::time::Instant;

#[test]
fn owner_with_many_entries_displaces_only_its_own() {
    let (mut table, start) = (HashMap::new(), Instant::now());
    for (key, owner) in (0..).zip(["ann", "eve", "eve", "eve", "eve", "bob"]) {
        let (owner, at) = (Party::User(owner.into()), start + Duration::from_secs(key));
        insert(&mut table, 3, key, Entry { value: (), owner, at });
    }
    let mut keys = Vec::from_iter(table.into_keys());
    keys.sort_unstable();
    assert_eq!(keys, [0, 4, 5]);
}
