//! Replacing the stores of a running listener or client, by a dynamic update or by changing the files.

use std::fs;
use std::os::unix::fs::symlink;
use std::sync::Arc;

use ottla_tls::rustls::{ClientConfig, HandshakeKind};
use ottla_tls::{CertificateAuthority, ClientTls, ListenerUse, Reload, ServerTls, TlsSettings};
use tempfile::TempDir;

use crate::party::{CA, Party};
use crate::peers::*;

/// A directory with a PEM key store and trust store.
struct Node {
    directory: TempDir,
    ca: CertificateAuthority,
}

impl Node {
    fn new() -> Self {
        let node = Self {
            directory: tempfile::tempdir().unwrap(),
            ca: CertificateAuthority::generate("CA").unwrap(),
        };
        node.write("trust.pem", node.ca.certificate_pem());
        node.issue("broker", &["localhost", "a"]);
        node
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Replaces a file with a new inode, which is a visible change even within one tick of the file system's clock.
    fn write(&self, name: &str, content: &str) {
        fs::write(self.path("new"), content).unwrap();
        fs::rename(self.path("new"), self.path(name)).unwrap();
    }

    fn issue(&self, name: &str, hosts: &[&str]) {
        self.write("key.pem", self.ca.issue(name, hosts).unwrap().key_store_pem().expose());
    }

    fn settings(&self, more: Configs<'_>) -> TlsSettings {
        parse(&[&[(KEY_STORE, &self.path("key.pem")), (TRUST_STORE, &self.path("trust.pem"))], more]).unwrap()
    }

    fn listener(&self, more: Configs<'_>, usage: ListenerUse) -> ServerTls {
        ServerTls::load(self.settings(more), usage).unwrap()
    }

    fn client(&self) -> Arc<ClientConfig> {
        ClientTls::load(self.settings(&[])).unwrap().config()
    }
}

#[test]
fn update_with_the_same_path_reads_the_file_again_and_validation_changes_nothing() {
    let node = Node::new();
    let listener = node.listener(REQUIRED, ListenerUse::InterBroker);
    node.issue("BROKER", &["b", "a", "localhost"]);
    listener.validate_update(node.settings(&[])).unwrap();
    connect_to("b", &node.client(), &listener.config()).unwrap_err();
    listener.update(node.settings(&[])).unwrap();
    // ssl.client.auth is not reconfigurable, so it is still required.
    assert_eq!(
        connect_to("b", &node.client(), &listener.config()).unwrap().principal().unwrap(),
        "CN=BROKER"
    );
    assert_eq!(listener.certificate().alt_names, ["b", "a", "localhost"]);
    assert_eq!(listener.reload_if_changed(), Reload::Unchanged);
}

#[test]
fn other_subject_or_fewer_alt_names_are_rejected_unless_allowed() {
    for (name, hosts, flag, expected) in [
        (
            "other",
            &["localhost", "a"][..],
            "ssl.allow.dn.changes",
            "existing=\"CN=broker\", new=\"CN=other\" in",
        ),
        ("broker", &["localhost"], "ssl.allow.san.changes", "existing=[localhost, a], new=[localhost] in"),
    ] {
        let node = Node::new();
        let strict = node.listener(&[], ListenerUse::Clients);
        let lenient = node.listener(&[(flag, "true")], ListenerUse::Clients);
        let outbound = ClientTls::load_for_node(node.settings(&[]), ListenerUse::Clients).unwrap();
        let application = ClientTls::load(node.settings(&[])).unwrap();
        let before = strict.certificate();
        node.issue(name, hosts);

        let error = strict.update(node.settings(&[])).unwrap_err();
        assert_contains(&error, expected);
        assert_contains(&error, flag);
        assert_eq!(strict.reload_if_changed(), Reload::Failed(error.clone()));
        assert_eq!(outbound.reload_if_changed(), Reload::Failed(error));
        assert_eq!(strict.certificate(), before);
        assert_eq!(lenient.reload_if_changed(), Reload::Reloaded);
        assert_eq!(application.reload_if_changed(), Reload::Reloaded);
    }
}

#[test]
fn update_with_a_wrong_password_or_other_kinds_of_stores_keeps_the_old_config() {
    let listener = try_server(&[SERVER_KEY]).unwrap();
    let before = listener.config();
    for (configs, expected) in [
        (&[SERVER_KEY, &[("ssl.keystore.password", "wrong")]][..], "wrong password for testdata/server.jks"),
        (&[SERVER_KEY, TRUST_CA], "Cannot add SSL truststore"),
        (&[], "Cannot remove the SSL keystore"),
    ] {
        assert_contains(&listener.update(parse(configs).unwrap()).unwrap_err(), expected);
        assert!(Arc::ptr_eq(&before, &listener.config()));
    }
}

#[test]
fn inter_broker_listener_changes_its_ca_only_after_it_trusts_both() {
    let node = Node::new();
    let (inter_broker, for_clients) =
        (node.listener(REQUIRED, ListenerUse::InterBroker), node.listener(REQUIRED, ListenerUse::Clients));
    let new_ca = CertificateAuthority::generate("New CA").unwrap();
    node.write("next.pem", new_ca.issue("broker", &["localhost", "a"]).unwrap().key_store_pem().expose());
    let next = node.path("next.pem");
    let with_next_key = || node.settings(&[(KEY_STORE, &next)]);

    let at_start = ServerTls::load(with_next_key(), ListenerUse::InterBroker).unwrap_err();
    assert_contains(&at_start, "next.pem fails between brokers with these stores");
    node.write("trust.pem", new_ca.certificate_pem());
    assert_contains(&inter_broker.update(node.settings(&[])).unwrap_err(), "not issued by a trusted CA");
    node.write("trust.pem", &[node.ca.certificate_pem(), new_ca.certificate_pem()].concat());
    assert_contains(
        &inter_broker.update(with_next_key()).unwrap_err(),
        "a broker with the old stores and a listener",
    );
    for_clients.update(with_next_key()).unwrap();

    inter_broker.update(node.settings(&[])).unwrap();
    inter_broker.update(with_next_key()).unwrap();
    node.write("trust.pem", new_ca.certificate_pem());
    assert_eq!(inter_broker.reload_if_changed(), Reload::Reloaded);
}

#[test]
fn half_written_or_missing_file_is_reported_once_while_the_old_store_serves() {
    let node = Node::new();
    let (listener, client) = (node.listener(&[], ListenerUse::Clients), node.client());
    let next = node.ca.issue("broker", &["localhost", "a", "b"]).unwrap().key_store_pem();
    let assert_fails_once = |expected| {
        let Reload::Failed(error) = listener.reload_if_changed() else { panic!("should fail: {expected}") };
        assert_contains(&error, expected);
        assert_eq!(listener.reload_if_changed(), Reload::Unchanged);
        connect(&client, &listener.config()).unwrap();
    };
    fs::remove_file(node.path("key.pem")).unwrap();
    assert_fails_once("key.pem cannot be read");
    fs::write(node.path("key.pem"), "").unwrap();
    assert_fails_once("key.pem is empty");
    fs::write(node.path("key.pem"), &next.expose()[..500]).unwrap();
    assert_fails_once("key.pem is truncated or corrupt");
    fs::write(node.path("key.pem"), next.expose()).unwrap();
    assert_eq!(listener.reload_if_changed(), Reload::Reloaded);
    connect_to("b", &client, &listener.config()).unwrap();
}

#[test]
fn swap_of_a_linked_directory_is_noticed_although_size_and_time_are_equal() {
    let node = Node::new();
    let content = fs::read(node.path("key.pem")).unwrap();
    for version in ["v1", "v2"] {
        fs::create_dir(node.path(version)).unwrap();
        let path = node.path(&format!("{version}/tls.pem"));
        fs::write(&path, &content).unwrap();
        fs::File::open(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    // The layout of a Kubernetes secret.
    symlink("v1", node.path("..data")).unwrap();
    symlink("..data/tls.pem", node.path("tls.pem")).unwrap();
    let listener = node.listener(&[(KEY_STORE, &node.path("tls.pem"))], ListenerUse::Clients);
    assert_eq!(listener.reload_if_changed(), Reload::Unchanged);
    symlink("v2", node.path("..data_tmp")).unwrap();
    fs::rename(node.path("..data_tmp"), node.path("..data")).unwrap();
    assert_eq!(listener.reload_if_changed(), Reload::Reloaded);
}

#[test]
fn session_is_not_resumed_after_either_trust_store_changes() {
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let (node, protocol) = (Node::new(), ("ssl.enabled.protocols", protocol));
        let anonymous = node.listener(&[protocol], ListenerUse::Clients).config();
        let mutual = node.listener(&[protocol, REQUIRED[0]], ListenerUse::Clients);
        let (client, unchanged_client) = (ClientTls::load(node.settings(&[])).unwrap(), node.client());
        let kind = |client, server| connect(&client, &server).unwrap().server.handshake_kind().unwrap();
        assert_eq!(kind(client.config(), anonymous.clone()), HandshakeKind::Full);
        assert_eq!(kind(client.config(), anonymous.clone()), HandshakeKind::Resumed);
        for _ in 0..2 {
            assert_eq!(kind(unchanged_client.clone(), mutual.config()), HandshakeKind::Full);
        }

        node.write("trust.pem", &text("ca.pem"));
        assert_eq!(
            [client.reload_if_changed(), mutual.reload_if_changed()],
            [Reload::Reloaded, Reload::Reloaded]
        );
        connect(&client.config(), &anonymous).unwrap_err().assert("not issued by a trusted CA", "UnknownCA");
        connect(&unchanged_client, &mutual.config())
            .unwrap_err()
            .assert("UnknownCA", "not issued by a trusted CA");
    }
}

#[test]
fn followed_values_replace_the_stores_unless_one_is_empty_or_does_not_match() {
    let (node, root) = (Node::new(), Party::root());
    let issue =
        |year| Party::new("localhost", Some(&root), |it| it.not_after = rcgen::date_time_ymd(year, 1, 1));
    let (old, new) = (issue(3001), issue(3002));
    let write = |configs: Configs<'_>| configs.iter().for_each(|(name, value)| node.write(name, value));
    write(&old.key());
    write(&root.trust());
    let directory = node.directory.path().to_owned();
    let read = move || TlsSettings::parse(&|name| fs::read_to_string(directory.join(name)).ok()).ok();
    let listener = ServerTls::load(read().unwrap().following(read), ListenerUse::Clients).unwrap();
    write(&[("ssl.truststore.certificates", "")]);
    assert_eq!(listener.reload_if_changed(), Reload::Unchanged);
    write(&[root.trust()[0], new.key()[0]]);
    assert!(matches!(listener.reload_if_changed(), Reload::Failed(_)));
    assert_eq!(listener.reload_if_changed(), Reload::Unchanged);
    assert!(listener.certificate().not_after.starts_with("3001"));
    write(&new.key());
    assert_eq!(listener.reload_if_changed(), Reload::Reloaded);
    assert!(listener.certificate().not_after.starts_with("3002"));
}

#[test]
fn expiry_is_the_earliest_of_each_store_and_follows_reloads() {
    let until = |name, issuer, year| {
        Party::new(name, issuer, |it| (it.is_ca, it.not_after) = (CA, rcgen::date_time_ymd(year, 1, 1)))
    };
    let (node, root) = (Node::new(), Party::root());
    let issuing = until("issuing", Some(&root), 2200);
    node.write("trust.pem", &(root.certificate.clone() + &until("old", None, 2000).certificate));
    node.write("key.pem", &until("node", Some(&issuing), 2100).store);
    let listener = node.listener(&[], ListenerUse::Clients);
    let expiries = || -> Vec<_> {
        listener
            .expiries()
            .iter()
            .map(|it| format!("{} {} {}", it.store, it.subject, it.time.as_secs()))
            .collect()
    };
    assert_eq!(expiries(), ["key CN=node 4102444800", "trust CN=old 946684800"]);
    node.write("key.pem", &until("node", Some(&issuing), 2300).store);
    listener.reload_if_changed();
    assert_eq!(expiries()[0], "key CN=issuing 7258118400");
}
