//! Decoded records, and the pages of the schema registry.

use ottla_client::{Header, Record};
use ottla_console::{Identity, Mode};
use ottla_http::HttpListener;
use ottla_registry::{AccessConfig, Registry, SchemaTopic, TopicConfig};
use ottla_registry_client::RegistryClient;
use ottla_schemas::store::{Definition, Level, Normalize, Reference, Subject};
use ottla_schemas::{CompactJson, Format};
use serde_json::{Value, json};

use crate::browser::{Browser, World};

const ORDER: &str = r#"{"type":"record","name":"Order","doc":"<script>","fields":[{"name":"item","type":"string"},{"name":"count","type":"int"}]}"#;
/// A record with schema 1: `<script>` and 4711.
const VALUE: &[u8] = b"\0\0\0\0\x01\x10<script>\xce\x49";
const DECODED: &str = r#"{"item":"<script>","count":4711}"#;

fn client(world: &World, url: &str) -> RegistryClient {
    RegistryClient::from_config(&world.client.clone().with("schema.registry.url", url).unwrap())
        .unwrap()
        .unwrap()
}

/// Starts a registry in which `t-value` is [`ORDER`], and a console that uses it. The topic `t` has [`VALUE`].
async fn start() -> (World, RegistryClient, Browser) {
    let (world, listener) = (World::start().await, HttpListener::bind("127.0.0.1", 0, None).await.unwrap());
    let (config, registry) = (world.client.clone(), client(&world, &listener.url()));
    let topic = SchemaTopic::new(TopicConfig {
        client: config.clone(),
        name: "_schemas".into(),
        level: Level::None,
        schema_bytes_max: 1 << 20,
        replication_factor: None,
    });
    let address = listener.address().ip();
    let access = AccessConfig {
        client: config,
        identity: Identity::Shared,
        routes: Default::default(),
        address,
        allows_anonymous: false,
        local_rights: ottla_registry::LocalRights::OfAnonymous,
        addresses: Default::default(),
    };
    tokio::spawn(listener.serve(Registry::new(topic.clone(), access).handler()));
    tokio::spawn(topic.run());
    register(&registry, "t-value", Definition { text: ORDER.into(), ..Default::default() }).await;
    world.topic("t", 1).await;
    world.send(Record::to("t").key(&1_234_567_i64.to_be_bytes()).value(VALUE)).await;
    let browser = world.console(|config| config.registry = Some(registry.clone()));
    (world, registry, browser)
}

async fn register(registry: &RegistryClient, subject: &str, schema: Definition) {
    let (registry, subject) = (registry.clone(), Subject::new(subject));
    let register = move || registry.register(&subject, &schema, Normalize::AsConfigured);
    tokio::task::spawn_blocking(register).await.unwrap().unwrap();
}

#[tokio::test]
async fn records_are_decoded_in_lists_searches_the_tail_and_exports() {
    let (world, _, mut browser) = start().await;
    world.send(Record::to("t").value(b"\0\0\0\0\x09\x02")).await;
    // More than a list shows, with the id in a header.
    let (long, header) = (
        [&[0xa0, 0x9c, 1], &[b'x'; 10_000][..], &[2]].concat(),
        [Header::new("__value_schema_id", &VALUE[..5])],
    );
    world.send(Record { headers: &header, ..Record::to("t").value(&long) }).await;
    let list = browser.get("/topics/t").await;
    list.shows(200, &format!("1234567 {DECODED}"))
        .shows(200, "Key int64")
        .shows(200, "Value Avro · schema 1 · 16 B");
    list.shows(200, "Not decoded: schema 9: the registry does not have it").shows(200, r#"{"item":"xxx"#);
    assert!(!list.html.contains("<script>") && list.html.len() < 40_000);
    browser.get(&list.link("schema 1").unwrap()).await.shows(200, "t-value").shows(200, "Schema id 1");
    browser.get("/topics/t/record?partition=0&at=0").await.shows(200, r#""count" : 4711"#);
    browser.get("/topics/t/record?partition=0&at=0&format=hex").await.shows(200, "00 00 00 00 01 10");
    for (query, found) in [
        ("q=%22COUNT%22:4711", vec![(0, 0)]),
        ("q=%22count%22&from=oldest", vec![(0, 0), (0, 2)]),
        ("q=4711&in=key", vec![]),
        ("q=1234567&in=key", vec![(0, 0)]),
        ("q=4711&format=hex", vec![]),
        ("where=count%3E1", vec![(0, 0)]),
        ("where=count%3C4711", vec![(0, 2)]),
        ("key=1234567", vec![(0, 0)]),
        ("key=123456", vec![]),
    ] {
        assert_eq!(
            browser.get(&format!("/topics/t?{query}")).await.shows(200, "").records(),
            found,
            "{query}"
        );
    }
    let columns = browser.get("/topics/t?fields=count,item").await;
    columns.shows(200, "1234567 count 4711 item <script> 16 B").shows(200, "count not decoded");

    let mut export = async |file: &str| {
        browser.get(&format!("/topics/t/export?from=oldest&count=1&file={file}")).await.html
    };
    assert_eq!(export("decoded").await.parse::<Value>().unwrap()["value"].to_string(), DECODED);
    assert!(export("csv").await.contains(&DECODED.replace('"', "\"\"")));
    assert!(export("jsonl").await.contains("value_base64"));

    let tail = browser.get("/topics/t?live=yes&q=4711").await.attribute("data-tail");
    let mut events = browser.events(&tail).await.unwrap();
    world.send(Record::to("t").value(VALUE)).await;
    let (_, rows) = events.until(|text| text.contains("<details")).await;
    assert!(crate::browser::text(&rows).contains(DECODED), "{rows}");
}

#[tokio::test]
async fn form_produces_with_a_schema_and_rejects_a_value_that_does_not_fit() {
    let (_world, _, mut browser) = start().await;
    let form = browser.get("/topics/t/produce").await;
    assert_eq!(form.attribute(r#"name="value-schema" value"#), "t-value");
    let fields = |value, subject| [("value", value), ("value-schema", subject)];
    browser
        .submit(&form, &fields(r#"{"item":"a","count":"b"}"#, "t-value"))
        .await
        .shows(400, "does not fit version 1");
    browser.submit(&form, &fields("{", "t-value")).await.shows(400, "The value is not one JSON value");
    browser.submit(&form, &fields(DECODED, "none")).await.shows(404, "Subject 'none' not found");
    browser.submit(&form, &fields(DECODED, "t-value")).await.shows(200, "at offset 1");
    let stored = browser.get("/topics/t/record?partition=0&at=1&download=value").await;
    assert_eq!(stored.html, String::from_utf8_lossy(VALUE));
}

#[tokio::test]
async fn record_is_produced_again_as_json_only_if_the_latest_schema_gives_the_same_bytes() {
    let (_world, registry, mut browser) = start().await;
    let url = "/topics/t/produce?partition=0&at=0";
    let with_schema = browser.get(url).await;
    assert_eq!([&with_schema.fields()["value"], &with_schema.fields()["value-schema"]], [DECODED, "t-value"]);
    browser.submit_as_shown(&with_schema).await.shows(200, "at offset 1");

    let second = ORDER.replace(r#""int""#, r#""long""#);
    register(&registry, "t-value", Definition { text: second.into(), ..Default::default() }).await;
    let as_bytes = browser.get(url).await;
    assert_eq!([&as_bytes.fields()["encoding"], &as_bytes.fields()["value-schema"]], ["base64", ""]);
    browser.submit_as_shown(&as_bytes).await.shows(200, "at offset 2");
    assert_eq!(browser.get("/topics/t").await.text().matches(&format!("1234567 {DECODED}")).count(), 3);
}

#[tokio::test]
async fn pages_show_subjects_versions_references_and_differences() {
    let (_world, registry, mut browser) = start().await;
    let second = ORDER.replace(r#""int""#, r#""long""#);
    register(&registry, "t-value", Definition { text: second.into(), ..Default::default() }).await;
    let proto = |text: &str| Definition { format: Format::Protobuf, text: text.into(), ..Default::default() };
    register(&registry, ":.eu:<b>/a", proto("syntax = \"proto3\"; message A {}")).await;
    let references = vec![Reference { name: "a.proto".into(), subject: "<b>/a".into(), version: 1 }].into();
    let metadata = Some(CompactJson::of(&json!({"properties": {"owner": "<i>"}})));
    let text = "syntax = \"proto3\"; import \"a.proto\"; message B { A a = 1; }";
    register(&registry, ":.eu:b", Definition { references, metadata, ..proto(text) }).await;

    let list = browser.get("/schemas").await;
    assert_eq!(
        list.shows(200, "Compatibility NONE").rows(),
        [":.eu:<b>/a PROTOBUF 1 1", ":.eu:b PROTOBUF 1 2", "t-value AVRO 2 2"]
    );
    assert_eq!(browser.get("/schemas?q=VALUE&sort=-id").await.rows(), ["t-value AVRO 2 2"]);
    let page = browser.get(&list.link(":.eu:b").unwrap()).await;
    page.shows(200, "A a = 1;").shows(200, "a.proto :.eu:<b>/a 1").shows(200, r#""owner" : "<i>""#);
    browser.get(&page.link(":.eu:&#60;b&#62;/a").unwrap()).await.shows(200, "message A");
    browser.get(&page.link("Changes").unwrap()).await.shows(200, "Only one version");

    let page = browser.get(&list.link("t-value").unwrap()).await;
    let changes = browser.get(&page.shows(200, r#""doc" : "<script>""#).link("Changes").unwrap()).await;
    changes
        .shows(200, "From version 1 to version 2 1 line added, 1 removed")
        .shows(200, r#"+ "type": "long""#);
    let first = browser.get("/schema/changes?subject=t-value&to=1").await;
    assert_eq!(first.html.matches(r#"<option value="2" selected>"#).count(), 1);
    assert!([list, page, changes].iter().all(|it| !it.html.contains("<script>") && !it.html.contains("<b>")));
    for (path, status, expected) in [
        ("/schema/changes?subject=t-value&from=2&to=2", 200, "No differences"),
        ("/schema/changes?subject=t-value&from=x", 400, "not a valid number"),
        ("/schema?subject=t-value&version=3", 404, "has no version 3"),
        ("/schema?subject=..", 404, "does not exist"),
        ("/schema/id?id=99", 404, "Schema 99 not found"),
        ("/schema/id?id=x", 400, "neither a number nor a guid"),
    ] {
        browser.get(path).await.shows(status, expected);
    }
}

#[tokio::test]
async fn missing_or_unreachable_registry_is_reported_and_hidden_records_stay_hidden() {
    let (world, registry, _) = start().await;
    let mut without = world.console(|_| {});
    assert_eq!(without.get("/topics/t").await.shows(200, "schema 1 · 00 00 00 00 01").link("schema 1"), None);
    without.get("/schemas").await.shows(200, "No schema registry");

    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let mut failing = world.console(|config| config.registry = Some(client(&world, &closed)));
    failing.get("/topics/t").await.shows(200, "Not decoded: cannot reach a schema registry");
    for path in ["/topics/t?q=4711", "/topics/t/export?file=decoded", "/schemas"] {
        failing.get(path).await.shows(504, "The schema registry does not respond");
    }

    let mut exposed = world.console(|it| (it.registry, it.address) = (Some(registry), [0, 0, 0, 0].into()));
    for path in [
        "/topics/t",
        "/topics/t?q=count",
        "/topics/t/record?partition=0&at=0",
        "/topics/t/export?file=decoded",
    ] {
        let text = exposed.get(path).await.text();
        assert!(text.contains("Records are hidden") && !text.contains("<script>"), "{text}");
    }
}

#[tokio::test]
async fn internal_topics_are_decoded_and_searched_without_a_registry() {
    let world = World::start().await;
    let config = world.client.clone().with("transactional.id", "checkout").unwrap();
    let producer =
        ottla_client::Producer::new(&config.with("transaction.timeout.ms", 54_321).unwrap()).unwrap();
    producer.init_transactions().await.unwrap();
    let page = world.console(|_| {}).get("/topics/__transaction_state?q=54321&in=value").await;
    page.shows(200, r#":"checkout"}"#).shows(200, "Value decoded").shows(200, ": 54321");
}

#[tokio::test]
async fn schema_is_registered_only_if_it_is_valid_compatible_and_confirmed() {
    let (_world, registry, mut browser) = start().await;
    let url = "/schema/register?subject=t-value";
    let (client, subject) = (registry.clone(), Subject::new("t-value"));
    let backward = json!({"compatibility": "BACKWARD"});
    tokio::task::spawn_blocking(move || client.set_config(&subject, backward.as_object()))
        .await
        .unwrap()
        .unwrap();
    let mut check = async |schema: &str| {
        browser.fill(url, &[("subject", "t-value"), ("type", "AVRO"), ("schema", schema)]).await
    };
    check(&ORDER.replace("int", "boolean")).await.shows(409, "The schema is not compatible");
    check(&json!({"id": 1, "schema": ORDER}).to_string())
        .await
        .shows(400, "a registry's request or response");
    check("{").await.shows(409, "Invalid schema: invalid JSON");
    let review = check(&ORDER.replace("int", "long")).await;
    assert!(
        !review
            .shows(200, "Compatible BACKWARD")
            .shows(200, "Changes since version 1")
            .html
            .contains("<script>")
    );
    browser.get("/schema?subject=t-value").await.shows(200, "1 version");
    browser
        .submit(&review, &[])
        .await
        .shows(200, "Registered the schema with id 2.")
        .shows(200, "2 versions");
}

#[tokio::test]
async fn schema_may_be_longer_than_a_string_of_the_kafka_protocol() {
    let (_world, _registry, mut browser) = start().await;
    let field = |n| json!({"name": format!("field_{n}"), "type": ["null", "string"], "default": null});
    let schema =
        json!({"type": "record", "name": "Wide", "fields": Vec::from_iter((0..700).map(field))}).to_string();
    assert!(schema.len() > 1 << 15);
    let review =
        browser.fill("/schema/register", &[("subject", "wide"), ("type", "AVRO"), ("schema", &schema)]).await;
    browser.submit(&review, &[]).await.shows(200, "Registered the schema with id 2.");
}

#[tokio::test]
async fn subject_is_deleted_as_it_was_shown_and_its_records_are_still_decoded() {
    let (world, registry, mut browser) = start().await;
    let name = "<b>/a";
    let schema = |text: &str| Definition { text: text.into(), ..Default::default() };
    register(&registry, name, schema(r#""int""#)).await;
    let url = browser.get("/schema?subject=%3Cb%3E/a").await.link("Delete subject").unwrap();
    let stale = browser.get(&url).await;
    assert!(!stale.shows(200, "Subject <b>/a Versions to delete 1").html.contains("<b>"));
    register(&registry, name, schema(r#""long""#)).await;
    browser.submit(&stale, &[]).await.shows(409, "has changed since the review");
    let list = browser.fill(&url, &[]).await;
    assert_eq!(list.shows(200, "Deleted 2 versions of subject <b>/a.").rows(), ["t-value AVRO 1 1"]);
    browser.get(&url).await.shows(404, "is deleted");

    let mut read_only = world.console(|it| (it.registry, it.mode) = (Some(registry), Mode::ReadOnly));
    let page = read_only.get("/schema?subject=t-value").await;
    assert_eq!(
        [page.link("Delete subject"), page.shows(200, "t-value").link("Set compatibility")],
        [None, None]
    );
    browser.fill("/schema/delete?subject=t-value", &[]).await.shows(200, "No subjects");
    browser.get("/topics/t").await.shows(200, DECODED);
}

#[tokio::test]
async fn compatibility_of_a_subject_is_set_after_a_review_and_inherited_again() {
    let (_world, _, mut browser) = start().await;
    let url = browser.get("/schema?subject=t-value").await.link("Set compatibility").unwrap();
    let review = browser.fill(&url, &[("level", "FULL")]).await;
    review.shows(200, "Level now NONE inherited Level afterwards FULL");
    browser.get("/schema?subject=t-value").await.shows(200, "Compatibility NONE");
    browser.submit(&review, &[]).await.shows(200, "Compatibility FULL");
    browser.get("/schemas").await.shows(200, "Compatibility NONE");
    browser.submit(&review, &[]).await.shows(409, "has changed since the review");
    browser.fill(&url, &[("level", "SOME")]).await.shows(400, "Valid values are NONE");
    browser.confirm(&url, &[("level", "")]).await.shows(200, "Compatibility NONE");
    browser.get("/schema/compatibility?subject=:.eu:").await.shows(400, "Subject is required.");
}

#[tokio::test]
async fn user_does_not_change_schemas_with_the_identity_of_the_console() {
    let (_world, registry, _) = start().await;
    let secured = World::of(ottla_testing::TestBroker::builder().user("admin", "root")).await;
    let mut browser = secured.console(|config| {
        (config.identity, config.registry) = (Identity::Login(vec!["PLAIN"]), Some(registry.clone()));
    });
    browser.fill("/", &[("user", "admin"), ("password", "root"), ("mechanism", "PLAIN")]).await;
    let fields = [("subject", "new-value"), ("type", "AVRO"), ("schema", ORDER), ("confirmed", "yes")];
    browser.fill("/schema/register", &fields).await.shows(403, "would see this console instead of you");
    for path in ["/schema/delete?subject=t-value", "/schema/compatibility?subject=t-value"] {
        browser.fill(path, &[("level", "FULL"), ("confirmed", "yes")]).await.shows(403, "instead of you");
    }
}
