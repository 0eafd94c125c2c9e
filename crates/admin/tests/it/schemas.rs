//! The decoder and its registry client against the responses of other registries. The tests of the commands use
//! real registries.

use std::fmt;
use std::sync::{Arc, Mutex};

use ottla_admin::decode::{Decoded, RecordDecoder, Source};
use ottla_registry_client::{Method, RegistryClient, RegistryError, Response, Transport};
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
    assert!((0..100).all(|_| matches!(decode(7), Decoded::Json(value, _) if value.text() == "42")));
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
