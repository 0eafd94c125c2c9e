//! The clients of the three clouds, against loopback sockets that refuse, hang or send fixed responses.
//!
//! Every client here has static credentials. Without them it would query the cloud's metadata address.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ottla_store::{BoxFuture, PART_BYTES, Store, StoreConfig, StoreErrorKind};
use tokio::time::Instant;

use crate::contract::{check_failing, pattern};

const SCHEMES: [&str; 3] = ["s3", "gs", "az"];

pub fn try_open(
    scheme: &str,
    address: SocketAddr,
    options: &[(&str, &str)],
) -> Result<Arc<dyn Store>, String> {
    let credentials: &[_] = match scheme {
        "s3" => &[("access_key_id", "hunter1"), ("secret_access_key", "hunter2")],
        "gs" => &[("bearer_token", "hunter3")],
        _ => &[("sas_token", "sv=1&sig=hunter4")],
    };
    let options =
        credentials.iter().chain(options).map(|(key, value)| (format!("option.{key}"), value.to_string()));
    let location = [("url", format!("{scheme}://bucket")), ("endpoint", format!("http://{address}"))];
    let all = options.chain(location.map(|(name, value)| (name.to_owned(), value)));
    StoreConfig::from_properties(all.map(|(name, value)| (format!("remote.storage.{name}"), value)))?
        .unwrap()
        .open()
}

pub fn open(scheme: &str, address: SocketAddr) -> Arc<dyn Store> {
    try_open(scheme, address, &[]).unwrap()
}

/// Starts a server that responds to the head of each request with a status and a body. Returns the heads too.
fn serve(respond: impl Fn(&str) -> (u16, String) + Send + 'static) -> (SocketAddr, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, (heads, received)) = (listener.local_addr().unwrap(), mpsc::channel());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(&stream);
            let lines: Vec<_> =
                (&mut reader).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
            let length = lines.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            // The client closes the connections of the parts that it cancels.
            let _ = io::copy(&mut reader.take(length.unwrap_or(0)), &mut io::sink());
            let (status, body) = respond(&lines.join("\n"));
            let _ = heads.send(lines.join("\n"));
            let headers = format!("etag: 1\r\nconnection: close\r\ncontent-length: {}", body.len());
            let _ = write!(&stream, "HTTP/1.1 {status} X\r\n{headers}\r\n\r\n{body}");
        }
    });
    (address, received)
}

#[test]
fn open_needs_no_runtime_and_sends_no_request() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    for scheme in SCHEMES {
        assert!(!format!("{:?}", open(scheme, listener.local_addr().unwrap())).contains("hunter"));
    }
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), io::ErrorKind::WouldBlock);
}

#[test]
fn invalid_option_fails_the_open_without_showing_its_value() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    for (scheme, key, value, cause) in [
        ("s3", "timeout", "hunter", "the option timeout has an invalid value"),
        ("gs", "connect_timeout", "hunter", "the option connect_timeout has an invalid value"),
        ("az", "http1_only", "hunter", "the option http1_only has an invalid value"),
        ("gs", "checksum_algorithm", "hunter", "the option checksum_algorithm must be crc32c or none"),
        ("s3", "server_side_encryption", "hunter", "Invalid encryption type"),
        ("gs", "service_account_key", r#"{"private_key": ["hunter"]}"#, "Unable to decode service account"),
        ("az", "account_key", "hunter!", "Access Key"),
    ] {
        let account = [("account_name", "a")].into_iter().filter(|_| scheme == "az");
        let options: Vec<_> = account.chain([(key, value)]).collect();
        let error = try_open(scheme, listener.local_addr().unwrap(), &options).unwrap_err();
        assert!(error.contains(cause) && !error.contains("hunter"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn refused_connection_fails_within_two_seconds() {
    crate::imitation::scale_clock();
    // A socket that is bound and does not listen keeps other tests from taking the port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    for scheme in SCHEMES {
        let (store, started) = (open(scheme, socket.local_addr().unwrap()), Instant::now());
        let error = store.put("a", "x".into()).await.unwrap_err();
        assert!(started.elapsed() < Duration::from_secs(2));
        assert!(
            error.to_string().starts_with("cannot write a: cannot connect: Connection refused"),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn call_to_a_hanging_store_ends_after_the_timeout() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    for (scheme, timeout, seconds) in [("s3", None, 30), ("gs", Some("2m"), 120), ("az", Some("5s"), 5)] {
        // The paused clock would jump to the timeout of the connection.
        let options = [("connect_timeout", "1h")].into_iter().chain(timeout.map(|it| ("timeout", it)));
        let store = try_open(scheme, listener.local_addr().unwrap(), &Vec::from_iter(options)).unwrap();
        let started = Instant::now();
        let errors = check_failing(&*store, StoreErrorKind::Unavailable).await;
        assert_eq!(started.elapsed().as_secs(), seconds * errors.len() as u64, "{scheme}");
        assert!(errors.iter().all(|error| error.cause.contains("timed out")), "{errors:?}");
    }
}

#[tokio::test]
async fn error_has_the_status_and_the_code_but_nothing_else_of_the_response() {
    use StoreErrorKind::{Denied, Unavailable};
    for (status, code, kind, cause) in [
        (403, "<Code>InvalidAccessKeyId</Code>", Denied, "status 403 Forbidden, InvalidAccessKeyId"),
        (403, "<Code>InvalidObjectState</Code>", Denied, "status 403 Forbidden, InvalidObjectState"),
        (404, "<Code>NoSuchBucket</Code>", Unavailable, "status 404 Not Found, NoSuchBucket"),
        (404, "", Unavailable, "status 404 Not Found"),
        (400, "<Code>sig=hunter4</Code>", Denied, "status 400 Bad Request"),
        (400, "<Code>RequestTimeout</Code>", Unavailable, "status 400 Bad Request, RequestTimeout"),
    ] {
        let (address, _) =
            serve(move |head| (status, format!("<Error>{code}<Message>{head}</Message></Error>")));
        for scheme in SCHEMES {
            for error in check_failing(&*open(scheme, address), kind).await {
                assert_eq!(error.cause, cause, "{scheme}: {error}");
            }
        }
    }
}

#[tokio::test]
async fn object_is_missing_if_the_store_says_so() {
    let (address, _) = serve(|_| (404, "<Error><Code>NoSuchKey</Code></Error>".to_owned()));
    for store in ["s3", "gs"].map(|scheme| open(scheme, address)) {
        assert_eq!(store.get("a", None).await.unwrap_err().kind, StoreErrorKind::Missing);
        store.delete("a").await.unwrap();
    }
}

#[tokio::test]
async fn multipart_upload_is_unsigned_and_is_aborted_when_a_part_fails() {
    let (address, heads) = serve(|head| match head {
        _ if head.starts_with("POST") => (200, "<Result><UploadId>u</UploadId></Result>".to_owned()),
        _ if head.contains("partNumber=1") => (403, String::new()),
        _ => (200, String::new()),
    });
    open("s3", address).put_parts("a", 5 * PART_BYTES as u64, &pattern).await.unwrap_err();
    let heads: Vec<String> = heads.try_iter().collect();
    let parts: Vec<_> = heads.iter().filter(|head| head.starts_with("PUT")).collect();
    assert!(
        matches!(parts.len(), 1 | 2) && parts.iter().any(|it| it.contains("UNSIGNED-PAYLOAD")),
        "{heads:?}"
    );
    assert!(heads.iter().any(|head| head.starts_with("DELETE /bucket/a?uploadId=u ")), "{heads:?}");
}

#[tokio::test]
async fn multipart_upload_is_aborted_when_its_call_is_cancelled() {
    let (address, heads) = serve(|_| (200, "<Result><UploadId>u</UploadId></Result>".to_owned()));
    let (store, is_reading) = (open("s3", address), tokio::sync::Notify::new());
    let stalled = |_| -> BoxFuture<'static, _> {
        is_reading.notify_one();
        Box::pin(std::future::pending())
    };
    tokio::select! {
        _ = store.put_parts("a", 2 * PART_BYTES as u64, &stalled) => panic!("the upload has no parts"),
        () = is_reading.notified() => (),
    }
    let second = tokio::task::spawn_blocking(move || {
        heads.recv().ok().and(heads.recv_timeout(Duration::from_secs(30)).ok())
    });
    assert!(second.await.unwrap().unwrap().starts_with("DELETE /bucket/a?uploadId=u "));
}

#[tokio::test]
async fn list_follows_all_pages() {
    let (address, _) = serve(|head| {
        let (key, next) = match head.contains("continuation-token=next") {
            true => ("pa", ""),
            false => ("pb", "<NextContinuationToken>next</NextContinuationToken>"),
        };
        let object =
            format!("<Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>");
        (200, format!("<ListBucketResult><Contents>{object}</Contents>{next}</ListBucketResult>"))
    });
    for scheme in ["s3", "gs"] {
        assert_eq!(
            open(scheme, address).list("p").await.unwrap(),
            [("pa".to_owned(), 1), ("pb".to_owned(), 1)]
        );
    }
}

#[tokio::test]
async fn plain_http_is_rejected_if_the_options_forbid_it() {
    let (address, heads) = serve(|_| (200, String::new()));
    let store = try_open("s3", address, &[("allow_http", "false")]).unwrap();
    assert!(store.put("a", "x".into()).await.unwrap_err().cause.starts_with("the request is invalid"));
    assert_eq!(heads.try_iter().count(), 0);
}

#[tokio::test]
async fn requests_go_through_the_proxy_unless_their_host_is_excluded() {
    let [(address, direct), (proxy, proxied)] = [(); 2].map(|()| serve(|_| (200, String::new())));
    let proxy = format!("http://{proxy}");
    for (excludes, expected) in [("other", (0, 1)), ("127.0.0.1", (1, 0))] {
        let store = try_open("s3", address, &[("proxy_url", &proxy), ("proxy_excludes", excludes)]).unwrap();
        store.put("a", "x".into()).await.unwrap();
        assert_eq!((direct.try_iter().count(), proxied.try_iter().count()), expected);
    }
}

#[tokio::test]
async fn list_skips_foreign_keys_and_keeps_the_rest_of_their_page() {
    const KEYS: [&str; 9] = [
        "p/a",
        "p/notes//readme.txt",
        "p/../x",
        "p/b&amp;#1;",
        "p/&#x1;",
        "p/&#13;",
        "p/\t",
        "p/folder/",
        "p/&#233;",
    ];
    let (address, _) = serve(|head| {
        let entries = KEYS.map(|key| match head.contains("comp=list") {
            true => format!(
                "<Blob><Name>{key}</Name><Properties><Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified>\
                 <Content-Length>1</Content-Length><Content-Type>t</Content-Type></Properties></Blob>"
            ),
            false => format!(
                "<Contents><Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            ),
        });
        match head.contains("comp=list") {
            true => {
                (200, format!("<EnumerationResults><Blobs>{}</Blobs></EnumerationResults>", entries.concat()))
            }
            false => (200, format!("<ListBucketResult>{}</ListBucketResult>", entries.concat())),
        }
    });
    for scheme in SCHEMES {
        let expected = ["p/a", "p/b&#1;", "p/é"].map(|key| (key.to_owned(), 1));
        assert_eq!(open(scheme, address).list("p/").await.unwrap(), expected, "{scheme}");
    }
}

#[test]
fn google_credentials_of_a_federated_identity_fail_the_open_with_the_remedy() {
    let (listener, file) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::NamedTempFile::new().unwrap());
    let json = r#"{"audience": "hunter", "type": "external_account"}"#;
    std::fs::write(&file, json).unwrap();
    let (path, endpoint) =
        (file.path().to_str().unwrap(), format!("http://{}", listener.local_addr().unwrap()));
    for (option, value) in
        [("application_credentials", path), ("service_account", path), ("service_account_key", json)]
    {
        let option = format!("remote.storage.option.{option}");
        let properties =
            [("remote.storage.url", "gs://bucket"), ("remote.storage.endpoint", &endpoint), (&option, value)];
        let error = StoreConfig::from_properties(properties).unwrap().unwrap().open().unwrap_err();
        assert!(error.contains("external_account (workload identity federation)"), "{error}");
        assert!(error.contains("use the key of a service account") && !error.contains("hunter"), "{error}");
    }
}
