//! Revocation lists from a file and from distribution points on loopback.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ottla_tls::rustls::{self, HandshakeKind};
use ottla_tls::{ClientTls, ListenerUse, Reload, ServerTls, Side, TlsSettings, explain};
use rcgen::{
    CertificateRevocationList, CertificateRevocationListParams, CrlDistributionPoint,
    CrlIssuingDistributionPoint, CrlScope, KeyIdMethod, KeyUsagePurpose, RevokedCertParams, date_time_ymd,
};
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::party::*;
use crate::peers::*;

const LOCATION: &str = "ssl.crl.location";
const REVOKED: &str = "is revoked";

/// Issues a certificate that can serve, log in and issue others.
fn issue(name: &str, serial: u64, issuer: &Party, urls: &[&str]) -> Party {
    Party::new(name, Some(issuer), |params| {
        (params.is_ca, params.serial_number) = (CA, Some(serial.into()));
        let points = urls.iter().map(|&url| CrlDistributionPoint { uris: vec![url.to_owned()] });
        params.crl_distribution_points = points.collect();
    })
}

fn list_with(
    ca: &Party,
    serials: &[u64],
    edit: impl FnOnce(&mut CertificateRevocationListParams),
) -> CertificateRevocationList {
    let this_update = date_time_ymd(2000, 1, 1);
    let entry = |&serial: &u64| RevokedCertParams {
        serial_number: serial.into(),
        revocation_time: this_update,
        reason_code: None,
        invalidity_date: None,
    };
    let mut params = CertificateRevocationListParams {
        this_update,
        next_update: date_time_ymd(3001, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: serials.iter().map(entry).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    edit(&mut params);
    params.signed_by(&ca.issuer).unwrap()
}

fn list(ca: &Party, serials: &[u64]) -> String {
    list_with(ca, serials, |_| {}).pem().unwrap()
}

fn file(content: impl AsRef<[u8]>) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, content).unwrap();
    file
}

fn location(file: &NamedTempFile) -> [(&str, &str); 1] {
    [(LOCATION, file.path().to_str().unwrap())]
}

/// Returns why `peer` is rejected with these lists in a file, which must be the same for a server and a client.
fn verdict(peer: &Party, trusted: &str, lists: impl AsRef<[u8]>) -> Result<(), String> {
    let file = file(lists);
    let checking: Configs<'_> = &[("ssl.truststore.certificates", trusted), location(&file)[0]];
    let served = connect(&client(&[checking]), &server(&[&peer.key()]));
    let logged_in = connect(&client(&[TRUST_CA, &peer.key()]), &server(&[SERVER_KEY, REQUIRED, checking]));
    let verdict = logged_in.map(drop).map_err(|it| it.server.message);
    assert_eq!(served.map(drop).map_err(|it| it.client.message.replace("server's", "client's")), verdict);
    verdict
}

#[test]
fn every_certificate_of_a_chain_needs_a_list_without_it() {
    let root = Party::root();
    let ca = issue("issuing", 1, &root, &[]);
    let leaf = issue("localhost", 200, &ca, &[]);
    let check = |lists: String| verdict(&leaf, &root.certificate, lists);
    check(list(&root, &[200]) + &list(&ca, &[1, 201])).unwrap();
    assert_contains(&check(list(&root, &[]) + &list(&ca, &[900, 7, 200])).unwrap_err(), REVOKED);
    assert_contains(&check(list(&root, &[]) + &list(&ca, &[]) + &list(&ca, &[200])).unwrap_err(), REVOKED);
    assert_contains(&check(list(&root, &[1]) + &list(&ca, &[])).unwrap_err(), REVOKED);
    assert_contains(&check(list(&ca, &[])).unwrap_err(), "\"CN=issuing\" is unknown: the CRL of \"CN=root\"");
    assert_contains(&check(list(&root, &[])).unwrap_err(), "\"CN=localhost\" is unknown");

    // A certificate in the trust store needs no list, but a list can revoke it.
    for trusted in [&ca.chain, &leaf.chain] {
        verdict(&leaf, trusted, list(&ca, &[]) + &list(&Party::root(), &[1])).unwrap();
        assert_contains(&verdict(&leaf, trusted, list(&ca, &[200])).unwrap_err(), REVOKED);
        assert_contains(&verdict(&leaf, trusted, list(&root, &[1]) + &list(&ca, &[])).unwrap_err(), REVOKED);
    }
}

#[test]
fn list_that_is_stale_forged_or_for_other_certificates_leaves_the_status_unknown() {
    const POINT: &str = "http://127.0.0.1:0/1.crl";
    let root = Party::root();
    let leaf = issue("localhost", 1, &root, &[POINT]);
    let scoped = |url: &str, scope| {
        let distribution_point = CrlDistributionPoint { uris: vec![url.to_owned()] };
        list_with(&root, &[], |it| {
            it.issuing_distribution_point = Some(CrlIssuingDistributionPoint { distribution_point, scope })
        })
    };
    verdict(&leaf, &root.certificate, scoped(POINT, Some(CrlScope::CaCertsOnly)).der()).unwrap();
    for (list, reason) in [
        (list_with(&root, &[], |it| it.next_update = date_time_ymd(2001, 1, 1)), "expired at 2001"),
        (list_with(&root, &[], |it| it.this_update = date_time_ymd(3000, 1, 1)), "not valid before 3000"),
        (list_with(&Party::root(), &[], |_| {}), "has an invalid signature"),
        (scoped("http://127.0.0.1:0/2.crl", None), "covers only other certificates"),
        (scoped(POINT, Some(CrlScope::UserCertsOnly)), "covers only other certificates"),
    ] {
        assert_contains(&verdict(&leaf, &root.certificate, list.der()).unwrap_err(), reason);
    }
    let mut restricted = rcgen::CertificateParams::default();
    restricted.distinguished_name.push(rcgen::DnType::CommonName, "root");
    (restricted.is_ca, restricted.key_usages) = (CA, vec![KeyUsagePurpose::KeyCertSign]);
    let restricted = restricted.self_signed(root.issuer.key()).unwrap().pem();
    assert_contains(&verdict(&leaf, &restricted, list(&root, &[])).unwrap_err(), "lacks cRLSign");
}

#[test]
fn version_1_list_of_openssl_is_applied() {
    let client = client(&[&[(TRUST_STORE, "testdata/crl-ca.pem"), (LOCATION, "testdata/v1.crl")]]);
    connect(&client, &server(&[&[(KEY_STORE, "testdata/crl-good.pem")]])).unwrap();
    connect(&client, &server(&[&[(KEY_STORE, "testdata/crl-revoked.pem")]]))
        .unwrap_err()
        .assert(REVOKED, REVOKED);
}

#[test]
fn unusable_file_is_a_config_error() {
    for (path, reason) in [
        ("testdata/missing", "cannot be read"),
        ("testdata/ca.pem", "is not a complete CRL"),
        ("testdata/delta.crl", "is a delta CRL, which is not supported"),
    ] {
        assert_contains(
            &try_client(&[TRUST_CA, &[(LOCATION, path)]]).unwrap_err(),
            &format!("{LOCATION}: {path} {reason}"),
        );
    }
    let unverified =
        parse(&[&[(LOCATION, "testdata/v1.crl"), ("enable.ssl.certificate.verification", "false")]]);
    assert_contains(&unverified.unwrap_err(), "cannot be set together");
}

#[test]
fn list_with_any_changed_byte_admits_no_revoked_certificate() {
    let root = Party::root();
    let server = server(&[&issue("localhost", 2, &root, &[]).key()]);
    let list = list_with(&root, &[2], |_| {});
    for index in 0..list.der().len() {
        let mut changed = list.der().to_vec();
        changed[index] ^= 1;
        let client = try_client(&[&root.trust(), &location(&file(changed))]);
        assert!(!client.is_ok_and(|client| connect(&client.config(), &server).is_ok()), "byte {index}");
    }
}

#[test]
fn changed_file_applies_despite_an_earlier_session_and_a_broken_store() {
    let root = Party::root();
    let (lists, trust) = (file(list(&root, &[])), file(&root.certificate));
    let server = server(&[&issue("localhost", 1, &root, &[]).key()]);
    let client = try_client(&[&location(&lists), &[(TRUST_STORE, trust.path().to_str().unwrap())]]).unwrap();
    for _ in 0..2 {
        assert_ne!(
            connect(&client.config(), &server).unwrap().client.handshake_kind(),
            Some(HandshakeKind::Resumed)
        );
    }
    fs::write(&trust, "").unwrap();
    for content in [list(&root, &[1]), String::new()] {
        fs::write(&lists, content).unwrap();
        assert!(matches!(client.reload_if_changed(), Reload::Failed(_)));
        connect(&client.config(), &server).unwrap_err().assert(REVOKED, REVOKED);
    }
}

/// An HTTP server on the runtime of the test, which therefore responds only if a handshake does not block that.
struct Point {
    url: String,
    /// The server does not respond while this is `None`.
    response: watch::Sender<Option<String>>,
    requests: Arc<AtomicUsize>,
}

impl Point {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/Issuing CA.crl", listener.local_addr().unwrap());
        let point = Self { url, response: watch::Sender::new(None), requests: Arc::default() };
        let (mut response, requests) = (point.response.subscribe(), point.requests.clone());
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                let mut lines = BufReader::new(&mut socket).lines();
                while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
                requests.fetch_add(1, Ordering::SeqCst);
                let Ok(Some(text)) = response.wait_for(Option::is_some).await.map(|it| it.clone()) else {
                    return;
                };
                // The client stops reading a response that is too large.
                let _ = socket.write_all(text.as_bytes()).await;
            }
        });
        point
    }

    async fn with(body: &str) -> Self {
        let point = Self::start().await;
        point.respond("200 OK", body);
        point
    }

    fn respond(&self, head: &str, body: &str) {
        self.response
            .send_replace(Some(format!("HTTP/1.1 {head}\r\ncontent-length: {}\r\n\r\n{body}", body.len())));
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }
}

fn downloading(configs: &[Configs<'_>]) -> TlsSettings {
    parse(configs)
        .unwrap()
        .with_system_properties(&|name| name.starts_with("com.sun.").then_some("TRUE"))
        .unwrap()
}

struct Reason(String);

impl From<rustls::Error> for Reason {
    fn from(error: rustls::Error) -> Self {
        Self(explain(&error, Side::Server).message)
    }
}

async fn log_in(peer: &Party, root: &Party) -> Result<(), String> {
    let listener =
        ServerTls::load(downloading(&[SERVER_KEY, REQUIRED, &root.trust()]), ListenerUse::Clients).unwrap();
    let run = async |config| {
        connect(&client(&[TRUST_CA, &peer.key()]), &config).map_err(|it| Reason(it.server.message))
    };
    listener.handshake(run).await.map(drop).map_err(|reason| reason.0)
}

async fn skip(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn first_handshakes_wait_for_one_download_without_blocking_their_thread() {
    let root = Party::root();
    let point = Point::with(&list(&root, &[2])).await;
    let [good, revoked] = [1, 2].map(|serial| issue("client", serial, &root, &[&point.url]));
    for _ in 0..2 {
        let (revoked, good) = tokio::join!(log_in(&revoked, &root), log_in(&good, &root));
        assert_contains(&revoked.unwrap_err(), REVOKED);
        good.unwrap();
    }
    assert_eq!(point.requests(), 1);
}

#[tokio::test]
async fn nothing_is_downloaded_for_a_certificate_of_an_untrusted_or_revoked_ca() {
    let root = Party::root();
    let (of_root, unused) = (Point::with(&list(&root, &[1])).await, Point::with("").await);
    for (ca, reason) in
        [(Party::root(), "invalid signature"), (issue("ca", 1, &root, &[&of_root.url]), REVOKED)]
    {
        assert_contains(&log_in(&issue("client", 2, &ca, &[&unused.url]), &root).await.unwrap_err(), reason);
    }
    assert_eq!(unused.requests(), 0);
}

#[tokio::test]
async fn failed_download_rejects_until_a_later_one_or_another_point_succeeds() {
    let (root, point) = (Party::root(), Point::start().await);
    let client = issue("client", 1, &root, &[&point.url]);
    let expired = list_with(&root, &[], |it| it.next_update = date_time_ymd(2001, 1, 1));
    for (head, body, reason) in [
        ("404 Not Found", list(&root, &[]), "404"),
        ("302 Found\r\nlocation: /again", String::new(), "redirects"),
        ("200 OK", "<html>".to_owned(), "is not a complete CRL"),
        ("200 OK", " ".repeat(17 << 20), "is larger than 16 MiB"),
        ("200 OK", list(&Party::root(), &[]), "invalid signature"),
        ("200 OK", list(&client, &[]), "is from another CA"),
        ("200 OK", expired.pem().unwrap(), "expired at 2001"),
    ] {
        point.respond(head, &body);
        assert_contains(&log_in(&client, &root).await.unwrap_err(), reason);
        skip(2).await;
    }
    point.respond("200 OK", &list(&root, &[]));
    log_in(&client, &root).await.unwrap();
    let (broken, working) = (Point::with("").await, Point::with(&list(&root, &[])).await);
    let ldap = broken.url.replace("http", "ldap");
    log_in(&issue("client", 2, &root, &[&ldap, &broken.url, &working.url]), &root).await.unwrap();
    for urls in [&[][..], &[ldap.as_str()]] {
        assert_contains(
            &log_in(&issue("client", 3, &root, urls), &root).await.unwrap_err(),
            "no CRL distribution point",
        );
    }
}

#[tokio::test(start_paused = true)]
async fn silent_distribution_point_rejects_after_the_timeout() {
    let (root, point) = (Party::root(), Point::start().await);
    let rejected = log_in(&issue("client", 1, &root, &[&point.url]), &root).await;
    assert_contains(&rejected.unwrap_err(), "was not downloaded within 10 s");
}

#[tokio::test]
async fn downloaded_list_is_refreshed_but_not_replaced_by_an_older_or_forged_one() {
    let root = Party::root();
    let point = Point::with(&list(&root, &[])).await;
    let [good, revoked] = [1, 2].map(|serial| issue("client", serial, &root, &[&point.url]));
    log_in(&revoked, &root).await.unwrap();
    let later =
        |ca, serials| list_with(ca, serials, |it| it.this_update = date_time_ymd(2001, 1, 1)).pem().unwrap();
    for body in [later(&root, &[2]), list(&root, &[]), later(&Party::root(), &[1]), String::new()] {
        point.respond("200 OK", &body);
        // The second request shows that the response to the first has been processed.
        let requests = point.requests() + 2;
        for round in (0..).take_while(|_| point.requests() < requests) {
            assert!(round < 10_000, "the list is not refreshed");
            skip(31).await;
            log_in(&good, &root).await.unwrap();
        }
        assert_contains(&log_in(&revoked, &root).await.unwrap_err(), REVOKED);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn blocking_client_waits_for_the_list_inside_its_handshake() {
    let root = Party::root();
    let client = ClientTls::load(downloading(&[&root.trust()])).unwrap().config();
    let (empty, listing) = (Point::with(&list(&root, &[])).await, Point::with(&list(&root, &[1])).await);
    let serve =
        |point: &Point| connect(&client, &server(&[&issue("localhost", 1, &root, &[&point.url]).key()]));
    serve(&empty).unwrap();
    serve(&listing).unwrap_err().assert(REVOKED, REVOKED);
}

#[test]
fn check_without_a_source_rejects_and_distribution_points_alone_check_nothing() {
    let with = |property: &str, value| {
        parse(&[TRUST_CA]).unwrap().with_system_properties(&|name| name.ends_with(property).then_some(value))
    };
    let serve = |settings| connect(&ClientTls::load(settings).unwrap().config(), &server(&[SERVER_KEY]));
    serve(with("enableCRLDP", "true").unwrap()).unwrap();
    serve(with("checkRevocation", "false").unwrap()).unwrap();
    assert_contains(
        &serve(with("checkRevocation", "true").unwrap()).unwrap_err().client,
        "is unknown: neither",
    );
    assert_contains(
        &with("checkRevocation", "yes").unwrap_err(),
        "-Dcom.sun.net.ssl.checkRevocation: \"yes\"",
    );
}
