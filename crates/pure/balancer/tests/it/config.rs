//! The `balancer.` configs.

use ottla_balancer::BalancerConfig;

use crate::cluster::config;

#[test]
fn every_config_rejects_a_bad_value_and_names_it() {
    for name in BalancerConfig::NAMES {
        let error = BalancerConfig::default().set(name, "(").unwrap_err().to_string();
        assert!(error.starts_with(&format!("invalid value \"(\" for {name}: expected ")), "{error}");
    }
    for (name, value) in
        [("disk.max.percent", "101"), ("max.moves.per.broker", "0"), ("retiring.brokers", "1,-1")]
    {
        assert!(BalancerConfig::default().set(name, value).is_err(), "{name}");
    }
    assert!(
        BalancerConfig::default()
            .set("balancer.mod", "off")
            .unwrap_err()
            .to_string()
            .contains("balancer.mode")
    );
}

#[test]
fn excluded_topics_match_whole_names() {
    let config = config("balancer.exclude.topics=a|b,logs-.* dead.broker.timeout.ms=-1");
    assert_eq!(
        ["a", "ab", "logs-1", "old-logs-1"].map(|name| config.excludes(name)),
        [true, false, true, false]
    );
    assert_eq!(config.dead_broker_timeout_ms, None);
}
