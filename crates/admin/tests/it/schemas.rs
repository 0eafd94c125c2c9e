//! The registry client against servers that behave as other registries do, or badly. The tests of the commands use
//! real registries.

use std::fmt;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use ottla_admin::decode::{Decoded, RecordDecoder, Source};
use ottla_admin::schemas::{Method, RegistryClient, RegistryError, Response, Transport};
use ottla_client::ClientConfig;
use ottla_schemas::store::{Definition, Deleted, Subject};
use serde_json::{Value, json};

/// A registry that is a function of the path, and keeps the paths that it was called with.
struct Scripted(fn(&str) -> Option<Value>, Arc<Mutex<Vec<String>>>);

impl Transport for Scripted {
    fn send(&self, _: Method, path: &str, _: &[u8]) -> Result<Response, RegistryError> {
        self.1.lock().unwrap().push(path.to_owned());
        let missing = (404, json!({"error_code": 40403, "message": "Not found"}));
        let (status, body) = self.0(path).map_or(missing, |body| (200, body));
        Ok(Response { status, body: body.to_string().into() })
    }
}

impl fmt::Display for Scripted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a script")
    }
}

#[test]
fn random_ids_cause_few_lookups_and_do_not_keep_a_real_one_from_being_found() {
    let paths = Arc::default();
    // It finds an id only without a subject, as some registries do for a subject that does not have the id.
    let script = |path: &str| (path == "/schemas/ids/7?deleted=false").then(|| json!({"schema": "\"long\""}));
    let decoder = RecordDecoder::new(Some(RegistryClient::new(Scripted(script, Arc::clone(&paths)))));
    let decode = |id: i32| {
        let value = [&[0][..], &id.to_be_bytes(), &[84]].concat();
        let [_, value] =
            decoder.decode(&Source { topic: "t", parts: [None, Some(&value)], headers: [None; 2] }).unwrap();
        value
    };
    let start = std::time::Instant::now();
    for id in (1 << 24..).take(5000).chain([8; 5000]) {
        assert!(
            matches!(decode(id), Decoded::Failed(reason) if reason.starts_with(&format!("schema {id}: ")))
        );
    }
    let periods = start.elapsed().as_secs() as usize / 5 + 1;
    let requests = paths.lock().unwrap().len();
    assert!((202..=202 * periods).contains(&requests), "{requests}");
    assert!((0..100).all(|_| matches!(decode(7), Decoded::Json(value, _) if value == 42)));
    assert_eq!(paths.lock().unwrap().len(), requests + 2);
}

#[test]
fn client_falls_back_where_a_registry_lacks_contexts_paging_or_a_call() {
    let script = |path: &str| match path.split('?').next()? {
        "/subjects" if path.contains("subjectPrefix") => Some(json!([])),
        "/subjects" => Some((0..1000).map(|number| format!("s{number}")).collect()),
        "/subjects/s1/versions" => Some(json!([1])),
        "/compatibility/subjects/s1/versions/latest" => Some(json!({"is_compatible": false})),
        _ => None,
    };
    let client = RegistryClient::new(Scripted(script, Arc::default()));
    assert_eq!(client.subjects(Deleted::Hidden).unwrap().len(), 1000);
    assert_eq!(client.contexts().unwrap(), []);
    let check = |subject| client.check(&Subject::new(subject), &Definition::default(), None).unwrap();
    assert_eq!((check("s1").len(), check("new").len()), (1, 0));
}

/// Starts a server that sends these bytes for every request, and keeps its connections open. Returns its address.
fn serve(response: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let mut open = Vec::new();
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let _ = stream.write_all(&response);
            open.push(stream);
        }
    });
    address
}

fn response(status: &str, body: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into()
}

fn subjects(addresses: &[String], timeout_ms: &str) -> Result<usize, String> {
    let urls = Vec::from_iter(addresses.iter().map(|it| format!("http://alice:hunter2@{it}"))).join(",");
    let config =
        ClientConfig::from_pairs([("schema.registry.url", &*urls), ("request.timeout.ms", timeout_ms)]);
    let client = RegistryClient::from_config(&config.unwrap()).unwrap().unwrap();
    assert!(!format!("{client} {client:?}").contains("hunter2"));
    client.subjects(Deleted::Hidden).map(|all| all.len()).map_err(|error| error.to_string())
}

#[test]
fn bad_responses_are_errors_that_name_the_cause_and_no_secret() {
    let target = serve(response("200 OK", r#"["a"]"#));
    for (response, timeout_ms, expected) in [
        (response(&format!("307 Moved\r\nLocation: http://{target}/"), ""), "60000", "it redirects"),
        (response("200 OK", "<html>hunter2"), "60000", "the response is not JSON"),
        (response("404 Not Found", "<html>hunter2"), "60000", "status 404, and is not a registry's"),
        (response("401 Unauthorized", "hunter2"), "60000", "authentication with the schema registry failed"),
        (response("200 OK", &" ".repeat(33 << 20)), "60000", "the response is larger than 32 MiB"),
        (response("200 OK", "[1]"), "60000", "an invalid entry"),
        (Vec::new(), "100", "no response within 100 ms"),
    ] {
        let error = subjects(&[serve(response)], timeout_ms).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn urls_are_tried_in_turn() {
    let responses = [b"no HTTP\r\n\r\n".into(), response("500 Error", "{}"), response("200 OK", r#"["a"]"#)];
    assert_eq!(subjects(&responses.map(serve), "60000"), Ok(1));
}
