use ottla_auth::quota::{Rate, Window};
use ottla_model::Monotonic;
use ottla_server::internals::{Meters, SHARD_METERS_MAX, SHARDS};

#[test]
fn entities_beyond_the_limit_share_a_meter_until_others_are_idle() {
    let (meters, window) = (Meters::<Rate>::default(), Window { samples: 11, sample_ms: 1000 });
    let was_idle = |entity: usize, now| {
        meters.with(entity, window, now, |rate| {
            let was_idle = rate.is_idle(window, now);
            rate.record(1, window, now);
            was_idle
        })
    };
    let capacity = SHARDS * SHARD_METERS_MAX;
    let with_own_meter = (0..2 * capacity).filter(|entity| was_idle(*entity, Monotonic(0))).count();
    assert_eq!(with_own_meter, capacity + SHARDS);
    assert!((0..1000).all(|entity| was_idle(2 * capacity + entity, Monotonic(11_000))));
    assert_eq!(meters.shards.iter().map(|shard| shard.lock().meters.len()).sum::<usize>(), 1000);
}
