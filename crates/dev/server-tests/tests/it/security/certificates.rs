//! Certificates that are renewed, expire or are revoked while a node runs.

use std::os::unix::fs::symlink;
use std::path::Path;

use ottla_poll::until_async;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    CrlDistributionPoint, DnType, IsCa, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};
use tokio::io::AsyncWriteExt;

use super::*;
use crate::configs::{BROKER, set};
use crate::metrics::{HTTP, check_documented, scrape, value};

const REVOKED_SERIAL: u64 = 13;

/// A CA whose list revokes [`REVOKED_SERIAL`].
struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "ca");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Returns a key and its certificate for `CN=node`.
    fn issue(&self, edit: impl FnOnce(&mut CertificateParams)) -> [String; 2] {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, "node");
        edit(&mut params);
        let key = KeyPair::generate().unwrap();
        [key.serialize_pem(), params.signed_by(&key, &self.0).unwrap().pem()]
    }

    /// Returns the configs of a peer that trusts this CA and has a certificate from it.
    fn peer(&self, edit: impl FnOnce(&mut CertificateParams)) -> String {
        let [key, chain] = self.issue(edit);
        let [key, chain, ca] = [key, chain, self.0.pem()].map(|pem| pem.replace('\n', " "));
        format!(
            "ssl.keystore.key={key}\nssl.keystore.certificate.chain={chain}\nssl.truststore.certificates={ca}\n"
        )
    }

    fn list(&self) -> Vec<u8> {
        self.list_revoking(REVOKED_SERIAL)
    }

    fn list_revoking(&self, serial: u64) -> Vec<u8> {
        let (this_update, serial_number) = (date_time_ymd(2000, 1, 1), serial.into());
        let entry = RevokedCertParams {
            serial_number,
            revocation_time: this_update,
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update,
            next_update: date_time_ymd(3001, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![entry],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.0).unwrap().der().to_vec()
    }

    /// Replaces the entries of a mounted Secret as the kubelet does, with a certificate that expires in `year`.
    fn mount(&self, secret: &Path, year: i32) {
        let [key, chain] = self.issue(|params| params.not_after = date_time_ymd(year, 1, 1));
        let version = secret.join(year.to_string());
        fs::create_dir(&version).unwrap();
        for (name, text) in [("tls.key", key), ("tls.crt", chain), ("ca.crt", self.0.pem())] {
            fs::write(version.join(name), text).unwrap();
            if !secret.join(name).is_symlink() {
                symlink(format!("..data/{name}"), secret.join(name)).unwrap();
            }
        }
        symlink(version, secret.join("..next")).unwrap();
        fs::rename(secret.join("..next"), secret.join("..data")).unwrap();
    }
}

#[tokio::test]
async fn certificate_that_several_stores_share_is_reported_once() {
    let (log, expired) =
        (Log::capture(), Ca::new().peer(|params| params.not_after = date_time_ymd(2000, 1, 1)));
    let _secured = Secured::start("SSL", &format!("{expired}http.listener=https://127.0.0.1:0\n")).await;
    assert_eq!(log.count("expires at"), 1, "{}", log.text());
}

/// Starts a node whose `stores` name the Secret in DIR, and renews its expired certificate with another CA.
async fn check_renewal(stores: &str) {
    const SERIES: &str =
        r#"ottla_certificate_expiry_timestamp_seconds{listener="SECURE",store="key",subject="CN=node"}"#;
    let (log, secret, new) = (Log::capture(), TempDir::new().unwrap(), Ca::new());
    Ca::new().mount(secret.path(), 2000);
    let stores = stores.replace("DIR", secret.path().to_str().unwrap());
    let secured = Secured::start("SSL", &format!("{HTTP}ssl.client.auth=required\n{stores}")).await;
    let expiry = async || value(&scrape(&secured.node.running).await, SERIES);
    assert_eq!(expiry().await, 946_684_800.0);
    assert_eq!(log.count("certificate CN=node expires at 2000-01-01T00:00:00Z"), 1);

    new.mount(secret.path(), 2200);
    until_async(async || (expiry().await == 7_258_118_400.0).then_some(())).await;
    // Any change of the broker's configs reads the stores again, which must not bring the old ones back.
    assert_eq!(set(&mut secured.node.client().await, BROKER, "1", "max.connections", "500").await.0, 0);
    assert_eq!(secured.principal_of(&new.peer(|_| {})).await.unwrap(), "User:CN=node");
    assert_eq!(log.count("expires at"), 1);
    let page = scrape(&secured.node.running).await;
    assert!(page.contains(r#"{listener="SECURE",store="trust",subject="CN=ca"}"#), "{page}");
    check_documented(&page);
    secured.node.running.stop().await;
}

#[tokio::test]
async fn renewed_key_and_chain_files_are_used_and_override_a_shared_key_store() {
    check_renewal(
        "listener.name.secure.ssl.key.location=DIR/tls.key\nlistener.name.secure.ssl.certificate.location=DIR/tls.crt\n\
         ssl.truststore.location=DIR/ca.crt\nssl.keystore.location=DIR/unused\n",
    )
    .await;
}

#[tokio::test]
async fn renewed_values_of_a_config_provider_are_used_and_override_key_files() {
    check_renewal(
        "config.providers=dir\n\
         config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
         ssl.keystore.key=${dir:DIR:tls.key}\nssl.keystore.certificate.chain=${dir:DIR:tls.crt}\n\
         listener.name.secure.ssl.truststore.certificates=${dir:DIR:ca.crt}\nssl.key.location=DIR/unused\n",
    )
    .await;
}

/// The distribution point runs on the node's only thread, so a handshake that blocked it would fail.
#[tokio::test]
async fn revoked_client_is_rejected_by_a_distribution_point_or_a_file() {
    let (ca, file) = (Ca::new(), NamedTempFile::new().unwrap());
    let list = ca.list();
    fs::write(&file, &list).unwrap();
    let point = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/ca.crl", point.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = point.accept().await {
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", list.len());
            socket.write_all(&[head.as_bytes(), &list].concat()).await.unwrap();
            socket.read_to_end(&mut Vec::new()).await.unwrap();
        }
    });
    let peer = |serial: u64| {
        let points = vec![CrlDistributionPoint { uris: vec![url.clone()] }];
        ca.peer(|it| (it.serial_number, it.crl_distribution_points) = (Some(serial.into()), points))
    };
    for (options, config) in [
        ("-Dcom.sun.net.ssl.checkRevocation=true -Dcom.sun.security.enableCRLDP=true", String::new()),
        ("", format!("ssl.crl.location={}\n", file.path().display())),
    ] {
        let log = Log::capture();
        let secured =
            Secured::start_with(options, "SSL", &(peer(1) + "ssl.client.auth=required\n" + &config)).await;
        secured.principal_of(&peer(REVOKED_SERIAL)).await.unwrap_err();
        log.expect("is revoked").await;
        let name = "listener.name.secure.ssl.crl.location";
        let (code, message) = set(&mut secured.node.client().await, BROKER, "1", name, "other.crl").await;
        assert!(code == 42 && message.contains("cannot change on an open listener"), "{message}");
        assert_eq!(secured.principal_of(&peer(2)).await.unwrap(), "User:CN=node");
        secured.node.running.stop().await;
    }
}

#[tokio::test]
async fn revocation_closes_only_the_open_connections_of_that_certificate() {
    let _timer = ottla_timers::Timer::CredentialCheck.set_ms(10);
    let (ca, file) = (Ca::new(), NamedTempFile::new().unwrap());
    fs::write(&file, ca.list()).unwrap();
    let peer = |serial: u64| ca.peer(|it| it.serial_number = Some(serial.into()));
    let configs =
        format!("{}ssl.client.auth=required\nssl.crl.location={}\n", peer(1), file.path().display());
    let secured = Secured::start("SSL", &configs).await;
    let mut revoked = connect(secured.address(), &peer(2)).await.unwrap();
    let mut other = connect(secured.address(), &peer(3)).await.unwrap();
    fs::write(&file, ca.list_revoking(2)).unwrap();
    let node = &secured.node.running.node;
    let endpoint = node.broker().context.config.listeners.iter().find(|it| it.listener == "SECURE").unwrap();
    node.security().of(endpoint).unwrap().tls.as_ref().unwrap().reload_if_changed();
    withdrawal::await_close(&mut revoked).await;
    assert!(withdrawal::is_served(&mut other).await);
}
