//! Key stores, JAAS entries and secured listeners that change while a node runs.

use ottla_poll::until_async;
use ottla_protocol::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};

use super::*;
use crate::configs::{BROKER, alter, set};
use crate::requests::resource;

const LOCATION: &str = "listener.name.secure.ssl.keystore.location";
/// The second address of a renewed certificate.
const ADDED_HOST: &str = "added.example";

/// Returns whether the listener's certificate is valid for [`ADDED_HOST`].
async fn is_renewed(address: SocketAddr, authority: &Authority) -> bool {
    let tls = ClientTls::load(TlsSettings::parse(&lookup(&authority.trust())).unwrap()).unwrap();
    let limits = ottla_transport::ConnectionLimits { frame_bytes_max: 1024, large_first_bytes: 1024 };
    let (pool, budget) = (ottla_transport::BufferPool::new(0), ottla_transport::Budget::new(1024));
    let stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let mut connection = ottla_transport::Connection::new(stream, limits, pool, budget);
    connection.connect_tls(tls.config(), ottla_tls::server_name(ADDED_HOST).unwrap()).await.is_ok()
}

async fn set_all(node: &TestNode, configs: &[(&str, &str)]) -> (i16, String) {
    let changes: Vec<_> = configs.iter().map(|&(name, value)| (name, 0, Some(value))).collect();
    alter(&mut node.client().await, vec![resource(BROKER, "1", &changes)]).await.remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn key_store_is_reloaded_by_its_config_even_with_the_same_path_and_open_connections_stay() {
    let authority = Authority::new();
    let secured = Secured::start("SSL", &authority.identity("node")).await;
    let mut open = connect(secured.address(), &authority.trust()).await.unwrap();
    for hosts in [&["127.0.0.1"][..], &["127.0.0.1", ADDED_HOST]] {
        let path = authority.issue("dynamic.pem", "node", hosts);
        assert_eq!(set_all(&secured.node, &[(LOCATION, path.to_str().unwrap())]).await, (0, String::new()));
        assert_eq!(is_renewed(secured.address(), &authority).await, hosts.len() == 2);
    }
    open.call(&MetadataRequest::default()).await.unwrap();

    let node = secured.node.restart(|| ()).await;
    assert!(is_renewed(address_of(&node, "SECURE"), &authority).await);
    // Without the dynamic store, the listener opens with the store of the file.
    let node = node.restart(|| fs::remove_file(authority.dir.path().join("dynamic.pem")).unwrap()).await;
    assert!(!is_renewed(address_of(&node, "SECURE"), &authority).await);
    connect(address_of(&node, "SECURE"), &authority.trust()).await.unwrap();
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unsuitable_key_store_is_rejected_and_the_old_one_serves_on() {
    let (authority, other) = (Authority::new(), Authority::new());
    let extra = authority.identity("node") + &authority.trust() + "inter.broker.listener.name=SECURE\n";
    let secured = Secured::start("SSL", &extra).await;
    let hosts = ["127.0.0.1", ADDED_HOST];
    let protected =
        PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../engines/tls/testdata/server.p12"));
    for (path, kind, cause) in [
        (authority.issue("a", "other name", &hosts), "PEM", "other name"),
        (authority.issue("b", "node", &[ADDED_HOST]), "PEM", "127.0.0.1"),
        (other.issue("c", "node", &hosts), "PEM", "trust"),
        (authority.dir.path().join("missing"), "PEM", "missing"),
        (protected, "PKCS12", "password"),
    ] {
        let mut configs =
            vec![(LOCATION, path.to_str().unwrap()), ("listener.name.secure.ssl.keystore.type", kind)];
        configs.extend(
            (kind != "PEM").then_some(("listener.name.secure.ssl.keystore.password", "guessed-secret")),
        );
        let (code, message) = set_all(&secured.node, &configs).await;
        assert!(code == 42 && message.contains(cause) && !message.contains("guessed"), "{cause}: {message}");
    }

    // A controller stores any value.
    let path = authority.dir.path().join("a");
    let mut controller = secured.node.client_of("CONTROLLER").await;
    assert_eq!(set(&mut controller, BROKER, "1", LOCATION, path.to_str().unwrap()).await.0, 0);
    assert!(!is_renewed(secured.address(), &authority).await);
    assert!(secured.principal_of(&authority.trust()).await.is_ok());
    secured.node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_are_reloaded_when_their_files_change() {
    let (authority, added) = (Authority::new(), Authority::new());
    let extra = authority.identity("node") + &authority.trust() + "ssl.client.auth=requested\n";
    let secured = Secured::start("SSL", &extra).await;
    let client = added.identity("alice") + &authority.trust();
    assert!(secured.principal_of(&client).await.is_err() && !is_renewed(secured.address(), &authority).await);

    let both = [&authority, &added].map(|it| it.authority.certificate_pem()).concat();
    fs::write(authority.dir.path().join("ca.pem"), both).unwrap();
    authority.issue("node.pem", "node", &["127.0.0.1", ADDED_HOST]);
    until_async(async || is_renewed(secured.address(), &authority).await.then_some(())).await;
    assert_eq!(secured.principal_of(&client).await.unwrap(), "User:CN=alice");
    secured.node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn added_listener_uses_its_dynamic_configs_whose_secrets_are_never_described() {
    let (authority, port) = (Authority::new(), crate::cluster::hold_port());
    let node = TestNode::start("advertised.listeners=PLAINTEXT://127.0.0.1:0\n").await;
    let address = port.local_addr().unwrap();
    let listeners = format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0,SECURE://{address}");
    let identity = authority.authority.issue("node", &["127.0.0.1"]).unwrap();
    let jaas = plain_users();
    let configs = [
        ("listeners", &*listeners),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SASL_SSL"),
        ("listener.name.secure.ssl.keystore.type", "PEM"),
        ("listener.name.secure.ssl.keystore.key", identity.key_pem.expose()),
        ("listener.name.secure.ssl.keystore.certificate.chain", &identity.certificate_pem),
        ("listener.name.secure.sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.secure.plain.sasl.jaas.config", &jaas),
    ];
    let (code, message) = set_all(&node, &configs[..6]).await;
    assert!(code == 42 && message.starts_with("listener SECURE: ") && message.contains("jaas"), "{message}");
    assert_eq!(set_all(&node, &configs).await.0, 0);
    let client = authority.trust() + &login("PLAIN", "bob", "bob-secret");
    until_async(async || connect(address, &client).await.ok()).await;

    let broker = DescribeConfigsResource {
        resource_type: BROKER,
        resource_name: "1".into(),
        configuration_keys: None,
    };
    let request =
        DescribeConfigsRequest { resources: vec![broker], include_synonyms: true, ..Default::default() };
    let described = format!("{:?}", node.client().await.send(&request, 4).await);
    assert!(
        described.contains(configs[6].0) && !described.contains("bob-secret") && !described.contains("BEGIN")
    );
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_listener_keeps_its_protocol_and_its_jaas_entry_until_it_is_opened_again() {
    let secured = Secured::start("SASL_PLAINTEXT", &sasl_configs()).await;
    let jaas = format!(r#"{PLAIN_MODULE} user_erin="erin-secret";"#);
    let entry = ("listener.name.secure.plain.sasl.jaas.config", &*jaas);
    let map = |map| ("listener.security.protocol.map", map);
    let (code, message) =
        set_all(&secured.node, &[map("PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:PLAINTEXT")]).await;
    assert!(code == 42 && message.contains("Security protocol cannot be updated for existing"), "{message}");
    let same = map("PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SASL_PLAINTEXT");
    let (code, message) = set_all(&secured.node, &[same, entry]).await;
    assert!(
        code == 42 && message.contains("Configs cannot be updated dynamically for existing"),
        "{message}"
    );

    assert_eq!(set_all(&secured.node, &[entry]).await.0, 0);
    assert_eq!(log_in(&mut secured.client().await, "erin").await.error_code, 58);
    let node = secured.node.restart(|| ()).await;
    for (user, code) in [("erin", 0), ("alice", 58)] {
        assert_eq!(log_in(&mut node.client_of("SECURE").await, user).await.error_code, code);
    }
    node.running.stop().await;
}
