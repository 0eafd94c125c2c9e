//! Rules that span several configs. Apache Kafka does not start if one of them is broken.

use std::collections::BTreeSet;

use ottla_coordinator::group::Assignor;
use ottla_metadata::broker_key;

use super::listeners::Endpoint;
use super::node::ServerConfig;
use super::properties::Properties;
use super::security;

/// Adds a message for each broken rule.
pub(super) fn check(config: &ServerConfig, properties: &Properties, problems: &mut Vec<String>) {
    let mut reject = |setting: &str, why: String| {
        problems.push(match properties.get(setting) {
            Some(property) => format!("{property}: {why}"),
            None => format!("{setting}: {why}"),
        });
    };
    roles(config, &mut reject);
    if let Some(why) = ottla_controller::invalid_topic_name(&config.registry.topic) {
        reject("schema.registry.topic", why.to_string());
    }
    if config.controller_listener_names.is_empty() {
        reject("controller.listener.names", "must name at least one listener".to_owned());
        return;
    }
    listeners(config, &mut reject);
    if config.roles.broker {
        inter_broker(config, properties, &mut reject);
    }
    security::check(config, &mut reject);
    quorum(config, &mut reject);
    times(config, &mut reject);
    groups(config, &mut reject);
    limits(config, properties, &mut reject);
    for (name, list) in &config.static_broker {
        ottla_controller::check_balancer_list(name, list).unwrap_or_else(|why| reject(name, why));
    }
}

type Reject<'a> = &'a mut dyn FnMut(&str, String);

fn roles(config: &ServerConfig, reject: Reject<'_>) {
    if !config.roles.broker && !config.roles.controller {
        reject("process.roles", "must be set to broker, controller, or both".to_owned());
    }
    if config.log_dirs.is_empty() {
        reject("log.dirs", "must name at least one directory".to_owned());
    }
}

fn names(endpoints: &[Endpoint]) -> BTreeSet<&str> {
    endpoints.iter().map(|endpoint| endpoint.listener.as_str()).collect()
}

fn listeners(config: &ServerConfig, reject: Reject<'_>) {
    let opened = names(&config.listeners);
    let valid = || opened.iter().copied().collect::<Vec<_>>().join(",");
    match (config.roles.broker, config.roles.controller) {
        (true, false) => {
            if let Some(own) = config.controller_listeners().next() {
                let why = format!(
                    "{} is in controller.listener.names, so a node without the controller role must not listen on it",
                    own.listener
                );
                reject("listeners", why);
            }
        }
        (broker, true) => {
            for name in config.controller_listener_names.iter().filter(|name| !opened.contains(name.as_str()))
            {
                reject("controller.listener.names", format!("{name} is not in listeners ({})", valid()));
            }
            if !broker && let Some(other) = config.broker_listeners().next() {
                let why = format!(
                    "{} is not in controller.listener.names, but the node is only a controller",
                    other.listener
                );
                reject("listeners", why);
            }
        }
        (false, false) => (),
    }
    for (setting, endpoints) in
        [("listeners", &config.listeners), ("advertised.listeners", &config.advertised_listeners)]
    {
        for (at, one) in endpoints.iter().enumerate() {
            for other in &endpoints[..at] {
                if one.listener == other.listener {
                    reject(setting, format!("listener {} is listed twice", one.listener));
                }
                // One port may serve an IPv4 and an IPv6 address.
                let address = |endpoint: &Endpoint| endpoint.host.parse::<std::net::IpAddr>().ok();
                let pair = match (address(one), address(other)) {
                    (Some(one), Some(other)) => one.is_ipv4() != other.is_ipv4(),
                    _ => false,
                };
                if setting == "listeners" && one.port != 0 && one.port == other.port && !pair {
                    let (one_name, other_name) = (&one.listener, &other.listener);
                    reject(setting, format!("{other_name} and {one_name} have the same port {}", one.port));
                }
            }
        }
    }
    for endpoint in &config.advertised_listeners {
        if !opened.contains(endpoint.listener.as_str()) {
            let why = format!("listener {} is not in listeners ({})", endpoint.listener, valid());
            reject("advertised.listeners", why);
        }
        if endpoint.host == "0.0.0.0" && !config.is_controller_listener(&endpoint.listener) {
            let why =
                "0.0.0.0 cannot be advertised; set advertised.listeners to a routable address".to_owned();
            reject("advertised.listeners", why);
        }
    }
    if config.roles.broker
        && !config.advertised_listeners.iter().any(|e| !config.is_controller_listener(&e.listener))
    {
        let why = "must contain a listener that is not in controller.listener.names".to_owned();
        reject("advertised.listeners", why);
    }
    for listener in config.layers().get(broker_key!("early.start.listeners")).unwrap_or_default() {
        let listener = listener.to_ascii_uppercase();
        if !opened.contains(listener.as_str()) && !config.is_controller_listener(&listener) {
            let why = format!("{listener} is neither in listeners nor in controller.listener.names");
            reject("early.start.listeners", why);
        }
    }
}

fn inter_broker(config: &ServerConfig, properties: &Properties, reject: Reject<'_>) {
    let (name, protocol) = (
        broker_key!("inter.broker.listener.name").name(),
        broker_key!("security.inter.broker.protocol").name(),
    );
    if properties.get(name).is_some() && properties.get(protocol).is_some() {
        reject(name, format!("only one of {name} and {protocol} can be set"));
    }
    let setting = if properties.get(name).is_some() { name } else { protocol };
    let listener = &config.inter_broker_listener;
    if config.is_controller_listener(listener) {
        reject(setting, format!("{listener} is a controller listener (controller.listener.names)"));
    } else if !config.advertised_listeners.iter().any(|endpoint| endpoint.listener == *listener) {
        let valid = names(&config.advertised_listeners).into_iter().collect::<Vec<_>>().join(",");
        reject(setting, format!("listener {listener} must be one of advertised.listeners ({valid})"));
    }
}

fn quorum(config: &ServerConfig, reject: Reject<'_>) {
    let voters = &config.quorum.voters;
    if voters.is_empty() && config.quorum.bootstrap_servers.is_empty() {
        let why =
            "either controller.quorum.bootstrap.servers or controller.quorum.voters must be set".to_owned();
        reject("controller.quorum.bootstrap.servers", why);
    }
    if voters.is_empty() {
        return;
    }
    let id = config.node_id;
    let is_voter = voters.iter().any(|voter| voter.id == id);
    if config.roles.controller && !is_voter {
        reject("controller.quorum.voters", format!("must contain node {id}, as it is a controller"));
    }
    if !config.roles.controller && is_voter {
        reject("controller.quorum.voters", format!("must not contain node {id}, as it is only a broker"));
    }
}

fn times(config: &ServerConfig, reject: Reject<'_>) {
    let layers = config.layers();
    if layers.get(broker_key!("log.roll.ms")).is_some_and(|ms| ms < 1) {
        reject("log.roll.ms", "must be at least 1".to_owned());
    }
    if layers.get(broker_key!("log.roll.jitter.ms")).is_some_and(|ms| ms < 0) {
        reject("log.roll.jitter.ms", "must be at least 0".to_owned());
    }
    let retention = [
        broker_key!("log.retention.ms").name(),
        broker_key!("log.retention.minutes").name(),
        broker_key!("log.retention.hours").name(),
    ];
    if let Some(name) = retention.into_iter().find(|name| layers.static_broker.contains_key(*name))
        && layers.broker(name).and_then(|value| value.as_i64()) == Some(0)
    {
        reject(name, "must be unlimited (-1) or at least 1".to_owned());
    }
    let replication = &config.replication;
    if replication.fetch_wait_ms_max > replication.socket_timeout_ms {
        let why =
            format!("must not be less than replica.fetch.wait.max.ms ({})", replication.fetch_wait_ms_max);
        reject("replica.socket.timeout.ms", why);
    }
    if i64::from(replication.fetch_wait_ms_max) > replication.lag_time_ms_max {
        let why = format!("must not be more than replica.lag.time.max.ms ({})", replication.lag_time_ms_max);
        reject("replica.fetch.wait.max.ms", why);
    }
}

/// Returns the keys of a broker's default for groups, of its minimum and of its maximum.
macro_rules! bounded {
    ($kind:literal, $what:literal) => {
        [
            broker_key!(concat!("group.", $kind, ".", $what)),
            broker_key!(concat!("group.", $kind, ".min.", $what)),
            broker_key!(concat!("group.", $kind, ".max.", $what)),
        ]
    };
}

fn groups(config: &ServerConfig, reject: Reject<'_>) {
    let layers = config.layers();
    for [key, low, high] in [
        bounded!("consumer", "session.timeout.ms"),
        bounded!("consumer", "heartbeat.interval.ms"),
        bounded!("consumer", "assignment.interval.ms"),
        bounded!("share", "session.timeout.ms"),
        bounded!("share", "heartbeat.interval.ms"),
        bounded!("share", "assignment.interval.ms"),
        bounded!("streams", "session.timeout.ms"),
        bounded!("streams", "heartbeat.interval.ms"),
        bounded!("streams", "assignment.interval.ms"),
        bounded!("share", "record.lock.duration.ms"),
        bounded!("share", "delivery.count.limit"),
        bounded!("share", "partition.max.record.locks"),
    ] {
        let (min, max) = (layers.get(low), layers.get(high));
        if min > max {
            reject(high.name(), format!("must not be less than {low} ({min})"));
        } else if !(min..=max).contains(&layers.get(key)) {
            reject(key.name(), format!("must be between {low} ({min}) and {high} ({max})"));
        }
    }
    for (heartbeat, session) in [
        (
            broker_key!("group.consumer.heartbeat.interval.ms"),
            broker_key!("group.consumer.session.timeout.ms"),
        ),
        (broker_key!("group.share.heartbeat.interval.ms"), broker_key!("group.share.session.timeout.ms")),
        (broker_key!("group.streams.heartbeat.interval.ms"), broker_key!("group.streams.session.timeout.ms")),
    ] {
        let timeout = layers.get(session);
        if layers.get(heartbeat) >= timeout {
            reject(heartbeat.name(), format!("must be less than {session} ({timeout})"));
        }
    }
    for (key, high) in [
        (
            broker_key!("group.streams.num.standby.replicas"),
            broker_key!("group.streams.max.standby.replicas"),
        ),
        (broker_key!("group.streams.num.warmup.replicas"), broker_key!("group.streams.max.warmup.replicas")),
    ] {
        let max = layers.get(high);
        if layers.get(key) > max {
            reject(key.name(), format!("must not be more than {high} ({max})"));
        }
    }
    for assignor in &config.groups.consumer_assignors {
        if Assignor::from_config(assignor).is_none() {
            reject("group.consumer.assignors", format!("{assignor} is neither uniform nor range"));
        }
    }
    if !config.groups.protocols.iter().any(|protocol| protocol == "classic") {
        reject("group.coordinator.rebalance.protocols", "must contain classic".to_owned());
    }
}

fn limits(config: &ServerConfig, properties: &Properties, reject: Reject<'_>) {
    let layers = config.layers();
    if config
        .network
        .queued_request_bytes_max
        .is_some_and(|max| max < config.network.request_bytes_max.into())
    {
        let why =
            format!("must not be less than socket.request.max.bytes ({})", config.network.request_bytes_max);
        reject("queued.max.request.bytes", why);
    }
    let overrides =
        properties.value(broker_key!("max.connections.per.ip.overrides").name()).unwrap_or_default();
    if layers.get(broker_key!("max.connections.per.ip")) == 0 && overrides.trim().is_empty() {
        let why = "can be 0 only if max.connections.per.ip.overrides is set".to_owned();
        reject("max.connections.per.ip", why);
    }
    for entry in overrides.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        if !entry
            .rsplit_once(':')
            .is_some_and(|(host, limit)| !host.is_empty() && limit.parse::<u32>().is_ok())
        {
            reject("max.connections.per.ip.overrides", format!("{entry} is not host:limit"));
        }
    }
    for key in [
        broker_key!("offsets.topic.compression.codec"),
        broker_key!("share.coordinator.state.topic.compression.codec"),
    ] {
        if !(0..=4).contains(&layers.get(key)) {
            reject(key.name(), "must be 0 (none), 1 (gzip), 2 (snappy), 3 (lz4) or 4 (zstd)".to_owned());
        }
    }
    let dedupe = broker_key!("log.cleaner.dedupe.buffer.size");
    let threads = layers.get(broker_key!("log.cleaner.threads"));
    if threads > 0 && layers.get(dedupe) / i64::from(threads) <= 1 << 20 {
        reject(
            dedupe.name(),
            format!("must be more than 1 MiB for each of the {threads} log.cleaner.threads"),
        );
    }
    for dir in layers.get(broker_key!("cordoned.log.dirs")).iter().filter(|dir| *dir != "*") {
        if !config.log_dirs.iter().any(|known| known.as_os_str() == dir.as_str()) {
            reject("cordoned.log.dirs", format!("{dir} is not in log.dirs"));
        }
    }
}
