use ottla_model::Monotonic;
use ottla_server::config;
use ottla_server::internals::{ERRORS_MAX, RecentErrors, automatic_topic};

#[test]
fn error_is_forgotten_when_it_expires_or_when_it_is_the_first_to_expire_in_a_full_cache() {
    let mut errors = RecentErrors::default();
    for at in 0..=ERRORS_MAX as i64 {
        errors.insert(at.to_string().into(), "failed".into(), Monotonic(10 + at));
    }
    let is_known = |name, now| errors.get(name, Monotonic(now)).is_some();
    assert_eq!([is_known("0", 0), is_known("1", 10), is_known("1", 11)], [false, true, false]);
}

/// The controller's defaults must not apply, because it may be another process with different configs.
#[test]
fn auto_created_topic_uses_the_brokers_defaults() {
    let overrides = ["num.partitions=7".to_owned(), "default.replication.factor=2".to_owned()];
    let (config, _) = config::load(None, &overrides).unwrap();
    let topic = automatic_topic(&config, "orders".into());
    assert_eq!((topic.num_partitions, topic.replication_factor), (7, 2));
}
