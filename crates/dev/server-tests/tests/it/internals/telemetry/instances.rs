use std::sync::Arc;

use ottla_model::{ErrorCode, Monotonic};
use ottla_server::internals::{IDLE_MS_MIN, INSTANCES_MAX, Identity, Instance, Instances, Subscription};

use super::example_identity;

const EARLY: Result<(), ErrorCode> = Err(ErrorCode::ThrottlingQuotaExceeded);

fn subscription(version: u64, interval_ms: i32) -> Subscription {
    Subscription { id: 0, metrics: Vec::new(), interval_ms, version }
}

#[test]
fn only_the_first_and_the_terminating_push_may_be_early() {
    let client = example_identity(7, &Arc::default());
    let mut instance = Instance::new(Monotonic(0), &client, &subscription(0, 1000));
    assert_eq!([0, 999].map(|at| instance.subscribe(Monotonic(at))), [Ok(()), EARLY]);
    let pushes = [500, 1499, 1500].map(|at| instance.push(Monotonic(at), false, Ok(())));
    assert_eq!(pushes, [Ok(()), EARLY, Ok(())]);
    let last = [1501, 9000].map(|at| instance.push(Monotonic(at), true, Ok(())));
    assert_eq!(last, [Ok(()), Err(ErrorCode::InvalidRequest)]);
}

#[test]
fn instance_starts_afresh_for_another_principal_version_or_connection() {
    let (mut instances, connection) = (Instances::default(), Arc::default());
    let mut subscribe = |client: &Identity, version| {
        instances.touch(Monotonic(0), client, &subscription(version, 1000)).subscribe(Monotonic(0))
    };
    let alice = example_identity(7, &connection);
    let bob = Identity { principal: "User:bob".into(), ..example_identity(7, &connection) };
    assert_eq!([&alice, &bob, &alice].map(|client| subscribe(client, 0)), [Ok(()), Ok(()), EARLY]);
    assert_eq!([1, 1].map(|version| subscribe(&alice, version)), [Ok(()), EARLY]);
    drop(connection);
    assert_eq!(subscribe(&alice, 1), Ok(()));
}

#[test]
fn table_forgets_the_least_recently_used_and_the_idle_instances() {
    let (mut instances, connection) = (Instances::default(), Arc::default());
    let mut subscribe = |id: usize, at| {
        let client = example_identity(id as u128, &connection);
        instances.touch(Monotonic(at), &client, &subscription(0, 1000)).subscribe(Monotonic(at))
    };
    (0..INSTANCES_MAX).for_each(|id| subscribe(id, 0).unwrap());
    assert_eq!([0, INSTANCES_MAX, 0, 1].map(|id| subscribe(id, 0)), [EARLY, Ok(()), EARLY, Ok(())]);
    subscribe(0, IDLE_MS_MIN).unwrap();
    assert_eq!((instances.by_key.len(), instances.by_use.len()), (1, 1));
}
