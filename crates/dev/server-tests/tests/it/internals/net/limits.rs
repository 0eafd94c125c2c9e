use std::sync::Arc;
use std::time::Duration;

use ottla_commit_log::{FileCache, SimDisk};
use ottla_metadata::configs::Layers;
use ottla_server::internals::Peers::{Brokers, Clients, Quorum};
use ottla_server::internals::{ConnectionQuotas, DescriptorShares, OVERRIDES, Peers, RATE_MAX, Scope};
use ottla_transport::Holder;
use tokio::time::Instant;

fn quotas(descriptors: usize, configs: &[(&str, &str)]) -> ConnectionQuotas {
    let static_broker =
        configs.iter().map(|&(name, value)| (Arc::<str>::from(name), Arc::<str>::from(value))).collect();
    ConnectionQuotas::new(
        DescriptorShares::of(descriptors),
        FileCache::new(Arc::new(SimDisk::new()), 4),
        Layers { static_broker, ..Layers::default() },
    )
}

/// Opens connections until one is rejected, and returns their number with the scope that is full. They stay open.
fn fill(quotas: &ConnectionQuotas, listener: &str, peers: Peers, ip: &str) -> (usize, Scope) {
    let mut count = 0;
    loop {
        match quotas.admit(&listener.into(), peers, &Holder::new(ip.parse().unwrap())) {
            Ok(admitted) => std::mem::forget(admitted),
            Err((scope, _)) => return (count, scope),
        }
        count += 1;
    }
}

#[test]
fn clients_and_brokers_leave_descriptors_for_the_quorum() {
    let quotas = quotas(1024, &[]);
    assert_eq!(fill(&quotas, "A", Clients, "::1"), (640, Scope::Descriptors));
    assert_eq!(fill(&quotas, "B", Brokers, "::1"), (32, Scope::Descriptors));
    assert_eq!(fill(&quotas, "C", Quorum, "::1"), (32, Scope::Descriptors));
}

#[test]
fn log_files_may_borrow_half_of_the_unused_descriptors() {
    let quotas = quotas(1024, &[("listener.name.a.max.connections", "40")]);
    assert_eq!(quotas.log_files.unsynced_usage(), (0, 4 + 320));
    fill(&quotas, "A", Clients, "::1");
    assert_eq!(quotas.log_files.unsynced_usage(), (0, 4 + 300));
}

#[test]
fn client_listeners_share_max_connections_and_each_listener_has_its_own() {
    let quotas = quotas(1024, &[("max.connections", "5"), ("listener.name.a.max.connections", "2")]);
    assert_eq!(fill(&quotas, "A", Clients, "::1"), (2, Scope::Listener("A".into())));
    assert_eq!(fill(&quotas, "B", Clients, "::1"), (3, Scope::Clients));
    assert_eq!(fill(&quotas, "C", Brokers, "::1"), (5, Scope::Listener("C".into())));
    assert_eq!(fill(&quotas, "D.E", Quorum, "::1"), (5, Scope::Listener("D.E".into())));
}

#[test]
fn limit_per_address_applies_to_all_listeners() {
    let quotas = quotas(1024, &[("max.connections.per.ip", "2"), (OVERRIDES.name(), "127.0.0.2:3, [::1]:4")]);
    for (ip, limit) in [("127.0.0.1", 2), ("127.0.0.2", 3), ("::1", 4)] {
        assert_eq!(fill(&quotas, "A", Clients, ip).0, limit);
        assert_eq!(fill(&quotas, "B", Brokers, ip), (0, Scope::BrokerPeer(ip.parse().unwrap())));
        assert_eq!(fill(&quotas, "C", Quorum, ip), (limit, Scope::ControllerPeer(ip.parse().unwrap())));
    }
}

#[test]
fn connections_beyond_the_rate_are_delayed_by_at_most_a_second() {
    let start = Instant::now();
    let delays = |quotas: &ConnectionQuotas, listener: &str, peers, second| -> [u128; 5] {
        let now = start + Duration::from_secs(second);
        [(); 5].map(|()| quotas.delay(&listener.into(), peers, now).as_millis())
    };
    let limited =
        quotas(1024, &[(RATE_MAX.name(), "5"), ("listener.name.a.max.connection.creation.rate", "2")]);
    assert_eq!(delays(&limited, "A", Clients, 0), [0, 0, 500, 1000, 1000]);
    assert_eq!(delays(&limited, "B", Clients, 0), [200, 400, 600, 800, 1000]);
    assert_eq!(delays(&limited, "C", Brokers, 0), [0; 5]);
    assert_eq!(delays(&limited, "B", Clients, 2), [0; 5]);
    assert_eq!(delays(&quotas(1024, &[(RATE_MAX.name(), "0")]), "A", Clients, 0), [1000; 5]);
    assert_eq!(delays(&quotas(1024, &[]), "A", Clients, 0), [0; 5]);
}
