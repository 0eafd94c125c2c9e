//! Java and Ottla's client log in with GSSAPI, with tickets from a real KDC.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ottla_e2e::kdc::{Kdc, REALM};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::security::pki::StoreType;
use ottla_e2e::security::{Configs, Protocol, Security, configs, listener_properties, properties};
use ottla_e2e::{artifacts, wire};

use super::clients::{Client, Expected, Library};
use super::requests::{self, Resource};
use super::{TIMEOUT, ottla};

const LISTENERS: [(&str, Protocol); 2] =
    [("KERBEROS", Protocol::SaslPlaintext), ("KERBEROSTLS", Protocol::SaslSsl)];

pub fn run(implementation: Implementation) -> Result<()> {
    let (kdc, binary) = (Kdc::start()?, artifacts::gssapi_binary()?);
    let security = Security { listeners: LISTENERS.into(), ..Security::new(Protocol::SaslSsl)? };
    let service = configs([
        ("sasl.enabled.mechanisms", "GSSAPI"),
        ("gssapi.sasl.jaas.config", &kdc.enroll("kafka/localhost")?),
    ]);
    let mut extra = properties(&configs([
        ("sasl.kerberos.service.name", "kafka"),
        ("sasl.kerberos.principal.to.local.rules", &format!("RULE:[2:$1-$2@$0](.*@{REALM})s/@.*//,DEFAULT")),
    ]));
    extra.extend(LISTENERS.map(|(name, _)| listener_properties(name, &service)));
    let mut node = Node::formatted_secured(implementation, &security, &extra)?;
    // The service principal contains the host name that clients connect to.
    let mut text = fs::read_to_string(node.properties())?;
    for (name, _) in LISTENERS {
        text = text.replace(&format!("{name}://127.0.0.1"), &format!("{name}://localhost"));
    }
    fs::write(node.properties(), text)?;
    node.launcher.kafka_opts.push(kdc.jvm_option());
    node.launcher.binary = Some(binary.clone());
    node.launch()?;
    node.explained(log_in(&node, &kdc, &binary))
}

fn log_in(node: &Node, kdc: &Kdc, binary: &Path) -> Result<()> {
    let mut admin = node.connect(TIMEOUT)?;
    for user in ["alice", "billing-batch"] {
        admin.create_topic(user, 1, &[])?;
        requests::allow(&mut admin, user, Resource::Topic, user)?;
    }
    wire::await_applied_as(node.access(), &node.bootstrap())?;
    let (outdated, alice, billing) =
        (kdc.enroll("alice")?, kdc.enroll("alice")?, kdc.enroll("billing/batch")?);
    // The KDC issues tickets for this service, but the broker does not have its key.
    kdc.enroll("other/localhost")?;
    let cases = [
        (&alice, "kafka", "alice", Expected::Success),
        (&billing, "kafka", "billing-batch", Expected::Success),
        (&alice, "kafka", "billing-batch", Expected::AuthorizationError),
        (&outdated, "kafka", "alice", Expected::AuthenticationError),
        (&alice, "other", "alice", Expected::AuthenticationError),
    ];
    let mut java = Client::start(Library::Java, &[kdc.jvm_option()])?;
    for (name, protocol) in LISTENERS {
        for (jaas, service, topic, expected) in cases {
            let mut client = node.installation()?.security.authority.trust_configs(StoreType::Pem)?;
            client.extend(configs([
                ("bootstrap.servers", &format!("localhost:{}", node.listener(name)?.port())),
                ("security.protocol", &protocol.to_string()),
                ("sasl.kerberos.service.name", service),
                ("sasl.jaas.config", jaas),
            ]));
            let case = format!("on {name}, to {topic} at the service {service}, with {jaas}");
            java.check(&client, topic, 0, expected).with_context(|| format!("Java {case}"))?;
            check_commands(node, kdc, binary, &client, topic, expected)
                .with_context(|| format!("Ottla {case}"))?;
        }
    }
    Ok(())
}

/// Makes the attempt with the commands of the binary, because the client in the test binary lacks the feature.
fn check_commands(
    node: &Node,
    kdc: &Kdc,
    binary: &Path,
    client: &Configs,
    topic: &str,
    expected: Expected,
) -> Result<()> {
    let [file, input] =
        ["client.properties", "input"].map(|name| node.home().join(name).display().to_string());
    let value = fastrand::u64(..).to_string();
    fs::write(&file, properties(client))?;
    fs::write(&input, &value)?;
    let run =
        |arguments: &[&str]| ottla(Some(binary), &[kdc.jvm_option()], &[arguments, &["-c", &file]].concat());
    // With `--create`, the command leaves the check of the topic to the producer.
    let produced = run(&["produce", "--create", topic, &input])?;
    let cause = match expected {
        Expected::Success => {
            let consumed = run(&["consume", topic, "--until-end", "--offset", "-1"])?;
            ensure!(
                produced.status == 0 && consumed.stdout.trim() == value,
                "{produced:?}, then {consumed:?}"
            );
            return Ok(());
        }
        Expected::AuthenticationError => "cannot authenticate",
        Expected::AuthorizationError => "authoriz",
    };
    ensure!(produced.status != 0 && produced.stderr.to_lowercase().contains(cause), "{produced:?}");
    Ok(())
}
