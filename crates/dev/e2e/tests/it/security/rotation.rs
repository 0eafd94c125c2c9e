//! A listener's certificate is replaced while a client stays connected.

use std::fs;

use anyhow::{Result, ensure};
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::security::pki::{Identity, StoreType, Subject};
use ottla_e2e::security::{ADMIN, Protocol, Security};

use super::{TIMEOUT, requests, tool, try_tool};
use crate::transactions::observer::eventually;

const TOPIC: &str = "rotation";

pub fn run() -> Result<()> {
    let security = Security { store: StoreType::Jks, ..Security::new(Protocol::SaslSsl)? };
    let node = Node::start_secured(Implementation::under_test(), &security, "")?;
    node.explained(rotate(&node, &security))
}

fn rotate(node: &Node, security: &Security) -> Result<()> {
    let mut connected = node.connect(TIMEOUT)?;
    connected.create_topic(TOPIC, 1, &[])?;
    let mut await_certificate = |listener: &str, identity: &Identity| {
        eventually(|| {
            let chain = node.access().connect(node.listener(listener)?, TIMEOUT)?.certificates();
            ensure!(
                chain.len() == 2 && chain[0] == identity.certificate,
                "{listener} presents another chain"
            );
            Ok(())
        })?;
        let (error, _) = requests::produce(&mut connected, TOPIC, b"value")?;
        ensure!(error == 0, "the open connection gets error {error}");
        Ok(())
    };
    let (bootstrap, file) = (node.bootstrap(), node.client_file(ADMIN)?);
    let alter = |listener: &str, identity: &Identity| -> Result<String> {
        let config = format!("listener.name.{}.ssl.keystore.location", listener.to_lowercase());
        let store = identity.store(StoreType::Jks)?;
        Ok(format!("--alter --entity-type brokers --entity-name 1 --add-config {config}={}", store.display()))
    };
    let subject = Subject::node(node.address().ip());
    let renew = || security.authority.issue(&subject);

    let second = renew()?;
    for listener in ["CLIENT", "INTERNAL"] {
        tool("kafka-configs", &bootstrap, &file, &alter(listener, &second)?)?;
        await_certificate(listener, &second)?;
    }

    // An update that would lock out the clients is rejected, and the current certificate stays.
    let renamed = security.authority.issue(&Subject { common_name: "renamed".into(), ..subject.clone() })?;
    let narrowed =
        security.authority.issue(&Subject { hosts: vec!["localhost".into()], ..subject.clone() })?;
    let wrong_password =
        format!("{},listener.name.client.ssl.keystore.password=wrong", alter("CLIENT", &second)?);
    for arguments in [alter("CLIENT", &renamed)?, alter("CLIENT", &narrowed)?, wrong_password] {
        let outcome = try_tool("kafka-configs", &bootstrap, &file, &arguments)?;
        ensure!(outcome.status != 0 && outcome.says("InvalidRequestException"), "{arguments}: {outcome:?}");
        await_certificate("CLIENT", &second)?;
    }

    // Setting the same path again reloads the file.
    let third = renew()?;
    fs::rename(third.store(StoreType::Jks)?, second.store(StoreType::Jks)?)?;
    tool("kafka-configs", &bootstrap, &file, &alter("CLIENT", &second)?)?;
    await_certificate("CLIENT", &third)?;

    // Unlike Apache Kafka, Ottla also notices a new file by itself.
    if node.implementation() == Implementation::Ottla {
        let fourth = renew()?;
        fs::rename(fourth.store(StoreType::Jks)?, second.store(StoreType::Jks)?)?;
        await_certificate("CLIENT", &fourth)?;
        await_certificate("INTERNAL", &fourth)?;
    }
    Ok(())
}
