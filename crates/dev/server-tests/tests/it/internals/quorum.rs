mod wire {
    mod ask;
}

use ottla_server::config::{Properties, ServerConfig};
use ottla_server::quorum::{canonical_name, controller_endpoints};

#[test]
fn wildcard_controller_listener_advertises_its_voter_address() {
    let of = |listeners: &str| {
        let settings = format!(
            "process.roles=controller\nnode.id=2\nlog.dirs=/data\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.voters=1@10.0.0.1:9093,2@10.0.0.2:19093\n{listeners}\n"
        );
        let properties = Properties::parse("server.properties", &settings).unwrap();
        let (config, _) = ServerConfig::from_properties(&properties).unwrap();
        controller_endpoints(&config, &[]).into_iter().map(|e| (e.host, e.port)).collect::<Vec<_>>()
    };
    for everywhere in ["", "0.0.0.0"] {
        let listeners = format!("listeners=CONTROLLER://{everywhere}:9093");
        assert_eq!(of(&listeners), [("10.0.0.2".to_owned(), 19093)]);
    }
    assert_eq!(of("listeners=CONTROLLER://kafka-2:9093"), [("kafka-2".to_owned(), 9093)]);
}

#[test]
fn host_name_is_canonicalized_through_etc_hosts() {
    let hosts = "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n\n\
                 10.1.2.3\tkafka-0.kafka.data.svc.cluster.local\tkafka-0 # not kafka-1\n";
    assert_eq!(canonical_name("kafka-0", hosts), "kafka-0.kafka.data.svc.cluster.local");
    assert_eq!(canonical_name("kafka-1", hosts), "kafka-1");
}
