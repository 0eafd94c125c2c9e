//! The client against HTTP servers that behave badly. The tests of the commands use real registries.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use ottla_client::ClientConfig;
use ottla_registry_client::RegistryClient;
use ottla_schemas::store::Deleted;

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
