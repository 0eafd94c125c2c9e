//! The producer and the consumer against brokers with TLS, SASL and ACLs.

use std::fmt::Debug;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use ottla_client::admin::{
    AclBinding, AclFilter, NewDelegationToken, NewTopic, Operation, PatternType, PermissionType, ResourceType,
};
use ottla_client::blocking::{Admin, Consumer, Producer, block_on};
use ottla_client::config::{ConfigBuilder, OAuthToken, OffsetReset, ScramMechanism, SecurityProtocol};
use ottla_client::model::{ErrorCode, TopicPartition};
use ottla_client::{ClientConfig, Error, Record, Result, TrySendError};
use ottla_poll::until;
use ottla_testing::{TestBroker, TestBrokerBuilder};
use ottla_tls::CertificateAuthority;

/// A timeout that no passing test reaches.
const LONG: Duration = Duration::from_secs(60);
/// An unsecured JWT with the claims `{"sub":"alice","iat":1,"exp":4000000000}`.
const TOKEN: &str = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbGljZSIsImlhdCI6MSwiZXhwIjo0MDAwMDAwMDAwfQ.";

/// Returns the builder of a SASL_SSL broker with the user alice and all mechanisms except GSSAPI.
fn secured() -> TestBrokerBuilder {
    let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
    TestBroker::builder()
        .tls()
        .user("alice", "wonder")
        .property(
            "listener.name.sasl_ssl.sasl.enabled.mechanisms",
            "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
        )
        .property("listener.name.sasl_ssl.oauthbearer.sasl.jaas.config", format!("{module} required;"))
}

/// Returns a builder that lacks only the credentials.
fn client_of(broker: &TestBroker) -> ConfigBuilder {
    ClientConfig::builder(&broker.bootstrap_servers())
        .security_protocol(SecurityProtocol::SaslSsl)
        .trust_pem_file(broker.ca_file().unwrap())
        .offset_reset(OffsetReset::Earliest)
}

fn alice(broker: &TestBroker) -> ConfigBuilder {
    client_of(broker).sasl_scram(ScramMechanism::Sha512, "alice", "wonder")
}

fn admin_of(broker: &TestBroker) -> Admin {
    let admin = Admin::new(&ClientConfig::from_pairs(broker.client_configs()).unwrap()).unwrap();
    admin.create_topic(&NewTopic { name: "t".into(), ..NewTopic::default() }).unwrap();
    admin
}

fn partition() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn produce(producer: &Producer) -> Result<()> {
    producer.send(Record::to("t").value("v"))?.wait().map(drop)
}

fn assigned(config: &ClientConfig) -> Consumer {
    let mut consumer = Consumer::new(config).unwrap();
    consumer.assign([partition()]).unwrap();
    consumer
}

fn subscribed(config: ConfigBuilder) -> Consumer {
    let mut consumer = Consumer::new(&config.group("g").build().unwrap()).unwrap();
    consumer.subscribe(["t"]).unwrap();
    consumer
}

/// Starts a token endpoint and returns its URL. It accepts only alice's password.
fn token_endpoint() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/token", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines =
                BufReader::new(&stream).lines().map_while(|line| line.ok().filter(|line| !line.is_empty()));
            // "alice:wonder" in base64.
            let is_alice = lines.filter(|line| line.ends_with("Basic YWxpY2U6d29uZGVy")).count() == 1;
            let (status, body) = match is_alice {
                true => ("200 OK", format!(r#"{{"access_token":"{TOKEN}"}}"#)),
                false => ("401 Unauthorized", r#"{"error":"invalid_client"}"#.to_owned()),
            };
            let length = body.len();
            write!(
                stream,
                "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
            )
            .unwrap();
            // Closing with the request's body unread would reset the connection.
            let _ = stream.read_to_end(&mut Vec::new());
        }
    });
    url
}

/// Repeats a call for as long as it reports the failure whose cause the test has just removed.
fn once_recovered<T>(was_cause: impl Fn(&Error) -> bool, mut call: impl FnMut() -> Result<T>) -> T {
    until(|| call().inspect_err(|error| assert!(was_cause(error), "{error}")))
}

#[track_caller]
fn assert_rejected<T: Debug>(result: Result<T>, reason: &str) {
    let error = result.unwrap_err();
    assert!(matches!(error, Error::Authentication { .. }) && error.to_string().contains(reason), "{error}");
    assert!(!format!("{error:?}").contains("hunter2"), "{error:?}");
}

#[track_caller]
fn assert_denied<T: Debug>(result: Result<T>, code: ErrorCode) {
    let error = result.unwrap_err();
    assert_eq!(error.code(), Some(code), "{error}");
}

#[test]
fn each_mechanism_logs_in_and_wrong_credentials_are_an_authentication_error() {
    let broker = block_on(secured().start());
    let _admin = admin_of(&broker);
    let token = Admin::new(&alice(&broker).build().unwrap()).unwrap();
    let token = token.create_delegation_token(&NewDelegationToken::default()).unwrap();
    let endpoint = token_endpoint();
    let logins = |password: &str, hmac: &str, jwt: &'static str| {
        [
            client_of(&broker).sasl_plain("alice", password),
            client_of(&broker).sasl_scram(ScramMechanism::Sha256, "alice", password),
            client_of(&broker).sasl_scram(ScramMechanism::Sha512, "alice", password),
            client_of(&broker).delegation_token(ScramMechanism::Sha256, &token.id, hmac),
            client_of(&broker).oauth_client_credentials(&endpoint, "alice", password),
            client_of(&broker)
                .token_provider(move || Ok(OAuthToken::new(jwt, SystemTime::now() + 60 * LONG))),
        ]
        .map(|config| Producer::new(&config.build().unwrap()).unwrap())
    };
    for producer in logins("wonder", token.hmac.expose(), TOKEN) {
        produce(&producer).unwrap();
    }
    for producer in logins("hunter2", "hunter2", "hunter2") {
        assert_rejected(produce(&producer), "cannot authenticate to");
    }
}

#[test]
fn mutual_tls_accepts_only_a_certificate_of_the_trusted_authority() {
    let [authority, other] = ["ca", "other"].map(|name| CertificateAuthority::generate(name).unwrap());
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    };
    let node = authority.issue("node", &["127.0.0.1", "localhost"]).unwrap();
    let trusted = file("ca.pem", authority.certificate_pem());
    let broker = TestBroker::builder()
        .tls()
        .property("ssl.keystore.location", file("node.pem", node.key_store_pem().expose()).display())
        .property("ssl.truststore.location", trusted.display())
        .property("ssl.client.auth", "required");
    let broker = block_on(broker.start());
    let anonymous = || {
        ClientConfig::builder(&broker.bootstrap_servers())
            .security_protocol(SecurityProtocol::Ssl)
            .trust_pem_file(&trusted)
    };
    let certified = |authority: &CertificateAuthority| {
        let client = authority.issue("client", &[]).unwrap();
        anonymous().certificate_pem_files(
            file("client.pem", &client.certificate_pem),
            file("client.key", client.key_pem.expose()),
        )
    };
    let produce = |config: ConfigBuilder| produce(&Producer::new(&config.build().unwrap()).unwrap());
    produce(certified(&authority)).unwrap();
    assert_rejected(produce(certified(&other)), "certificate");
    assert_rejected(produce(anonymous()), "ssl.keystore");
    assert_rejected(
        produce(certified(&authority).trust_pem_file(file("other.pem", other.certificate_pem()))),
        "ssl.truststore",
    );
}

#[test]
fn large_and_small_records_survive_tls_in_both_directions() {
    // On disk, so that fetches send file ranges.
    let broker = block_on(secured().on_disk().start());
    let config = alice(&broker).build().unwrap();
    let noise: Vec<u8> = (0..251).collect::<Vec<u8>>().repeat(4_000);
    let values: Vec<&[u8]> =
        (0..120).map(|n| &noise[n..][..[1_000_000, 10, 16_384, 131_000][n % 4]]).collect();
    let producer = Producer::new(&config).unwrap();
    for value in &values {
        drop(producer.send(Record::to("t").value(*value)).unwrap());
    }
    producer.flush().unwrap();
    for (record, value) in assigned(&config).zip(&values).take(values.len()) {
        assert!(record.unwrap().value.as_deref() == Some(*value));
    }
}

/// The broker closes a connection that sends a request after its session has expired, and the producers do not retry.
#[test]
fn sessions_are_renewed_under_load_without_losing_or_reordering_records() {
    let lifetime = Duration::from_secs(2);
    let broker = block_on(secured().property("connections.max.reauth.ms", lifetime.as_millis()).start());
    let load = |acks: &str| {
        let config = alice(&broker).set("acks", acks).set("retries", 0).set("linger.ms", 0).build().unwrap();
        let (producer, mut consumer) = (Producer::new(&config).unwrap(), Consumer::new(&config).unwrap());
        consumer.assign([TopicPartition::new(acks, 0)]).unwrap();
        let (began, mut sent) = (Instant::now(), 0);
        while began.elapsed() < 2 * lifetime {
            let values: Vec<String> = (sent..sent + 20).map(|n: u64| n.to_string()).collect();
            values
                .iter()
                .for_each(|value| drop(producer.send(Record::to(acks).value(value.as_str())).unwrap()));
            producer.flush().unwrap();
            let mut received = Vec::new();
            while received.len() < values.len() {
                let records = consumer.poll(LONG).unwrap();
                assert!(!records.is_empty(), "a record after {sent} was lost with acks={acks}");
                received.extend(
                    records.iter().map(|record| String::from_utf8(record.value().unwrap().into()).unwrap()),
                );
            }
            assert_eq!(received, values);
            sent += 20;
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| load("0"));
        load("all");
    });
}

#[test]
fn every_kind_of_call_reports_wrong_credentials_and_recovers_when_they_are_valid() {
    let broker = block_on(secured().start());
    let admin = admin_of(&broker);
    let carol = || client_of(&broker).sasl_scram(ScramMechanism::Sha512, "carol", "hunter2");
    let config = carol().build().unwrap();
    let (producer, carols_admin) = (Producer::new(&config).unwrap(), Admin::new(&config).unwrap());
    let transactional = Producer::new(&carol().transactional_id("x").build().unwrap()).unwrap();
    let (mut alone, mut member) = (assigned(&config), subscribed(carol()));
    let reason = "rejected the SCRAM-SHA-512 credentials";
    assert_rejected(produce(&producer), reason);
    let Err(TrySendError::Failed(error)) = producer.as_async().try_send(Record::to("t")) else {
        panic!("no failure")
    };
    assert_rejected::<()>(Err(error), reason);
    assert_rejected(transactional.init_transactions(), reason);
    assert_rejected(carols_admin.metadata(), reason);
    assert_rejected(alone.poll(LONG), reason);
    assert_rejected(alone.position(&partition()), reason);
    assert_rejected(alone.end_offsets(&[partition()]), reason);
    assert_rejected(member.poll(LONG), reason);
    assert_rejected(member.committed(&[partition()]), reason);

    admin.set_scram_credential("carol", ScramMechanism::Sha512, "hunter2", 4096).unwrap();
    once_recovered(Error::is_authentication, || produce(&producer));
    once_recovered(Error::is_authentication, || transactional.init_transactions());
    once_recovered(Error::is_authentication, || carols_admin.metadata());
    for consumer in [&mut alone, &mut member] {
        assert_eq!(once_recovered(Error::is_authentication, || consumer.poll(LONG)).len(), 1);
    }
}

#[test]
fn failed_reauthentication_fails_a_record_and_a_transaction_but_not_the_producer() {
    let broker = block_on(secured().property("connections.max.reauth.ms", 1_000).start());
    let _admin = admin_of(&broker);
    let is_valid = Arc::new(AtomicBool::new(true));
    let valid = Arc::clone(&is_valid);
    // The tokens expire at once as far as the client knows, so that each login takes a new one.
    let tokens = move || {
        let token = if valid.load(Ordering::SeqCst) { TOKEN } else { "hunter2" };
        Ok(OAuthToken::new(token, SystemTime::now() + Duration::from_millis(200)))
    };
    let config = client_of(&broker).token_provider(tokens).transactional_id("x").build().unwrap();
    let producer = Producer::new(&config).unwrap();
    producer.init_transactions().unwrap();
    producer.begin_transaction().unwrap();
    produce(&producer).unwrap();
    is_valid.store(false, Ordering::SeqCst);
    let began = Instant::now();
    let error = std::iter::repeat_with(|| produce(&producer))
        .take_while(|_| began.elapsed() < LONG)
        .find_map(Result::err);
    let error = error.expect("the session outlived its token");
    assert!(error.is_authentication() && error.is_abortable(), "{error}");
    assert_rejected(producer.abort_transaction(), "OAUTHBEARER");

    is_valid.store(true, Ordering::SeqCst);
    once_recovered(Error::is_authentication, || producer.abort_transaction());
    producer.begin_transaction().unwrap();
    produce(&producer).unwrap();
    producer.commit_transaction().unwrap();
}

#[test]
fn each_missing_right_is_reported_with_its_error_code_until_it_is_granted() {
    use ErrorCode::*;
    let broker = block_on(secured().authorizer().start());
    let admin = admin_of(&broker);
    let allow = |operation, resource_type, name: &str| {
        let acl = AclBinding {
            resource_type,
            resource_name: name.into(),
            pattern_type: PatternType::Literal,
            principal: "User:alice".into(),
            host: "*".into(),
            operation,
            permission_type: PermissionType::Allow,
        };
        assert_eq!(admin.create_acls(&[acl]), Ok(vec![Ok(())]));
    };
    let has = |code| move |error: &Error| error.code() == Some(code);
    let config = alice(&broker).build().unwrap();
    let (producer, mut alone) = (Producer::new(&config).unwrap(), assigned(&config));
    let transactional = || Producer::new(&alice(&broker).transactional_id("x").build().unwrap()).unwrap();

    assert_denied(produce(&producer), TopicAuthorizationFailed);
    let Err(TrySendError::Failed(error)) = producer.as_async().try_send(Record::to("t")) else {
        panic!("no failure")
    };
    assert_eq!(error.code(), Some(TopicAuthorizationFailed));
    assert_denied(alone.poll(LONG), TopicAuthorizationFailed);
    assert_denied(alone.position(&partition()), TopicAuthorizationFailed);
    assert_denied(alone.end_offsets(&[partition()]), TopicAuthorizationFailed);
    assert_denied(transactional().init_transactions(), TransactionalIdAuthorizationFailed);

    // InitProducerId needs the right to write to some topic.
    allow(Operation::Describe, ResourceType::Topic, "t");
    assert_denied(produce(&producer), ClusterAuthorizationFailed);
    allow(Operation::Write, ResourceType::Topic, "another");
    assert_denied(produce(&producer), TopicAuthorizationFailed);
    assert_denied(alone.poll(LONG), TopicAuthorizationFailed);
    let mut member = subscribed(alice(&broker));
    assert_denied(member.poll(LONG), GroupAuthorizationFailed);
    assert_denied(member.committed(&[partition()]), GroupAuthorizationFailed);

    allow(Operation::All, ResourceType::Topic, "t");
    allow(Operation::Read, ResourceType::Group, "g");
    produce(&producer).unwrap();
    assert_eq!(once_recovered(has(TopicAuthorizationFailed), || alone.poll(LONG)).len(), 1);
    assert_eq!(once_recovered(has(GroupAuthorizationFailed), || member.poll(LONG)).len(), 1);

    // A record that lingers while its topic disappears from the metadata.
    let lingering = Producer::new(&alice(&broker).linger(LONG).build().unwrap()).unwrap();
    let receipt = lingering.send(Record::to("t").value("v")).unwrap();
    admin.delete_acls(&[AclFilter { resource_name: Some("t".into()), ..AclFilter::default() }]).unwrap();
    block_on(lingering.as_async().client().updated_metadata()).unwrap();
    assert_denied(receipt.wait(), TopicAuthorizationFailed);
    assert_denied(member.commit(), TopicAuthorizationFailed);
}
