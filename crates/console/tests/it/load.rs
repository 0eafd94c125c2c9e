//! The busiest topics, partitions, brokers and clients, the history in the charts, and the events.

use std::time::Duration;

use ottla_client::{ClientConfig, Producer, Record};
use ottla_console::{Identity, MECHANISMS};
use ottla_model::{Offset, TopicPartition};
use ottla_poll::pause;
use ottla_testing::{TestBroker, TestCluster};

use crate::browser::{Browser, Page, World, text};

const HOSTILE: &str = "<script>&user=root\"\u{202e}";

/// Returns the text of the first row of the table with this id.
fn first_row(page: &Page, id: &str) -> String {
    let table = page.html.split_once(&format!(r#"id="{id}""#)).map_or("", |(_, rest)| rest);
    text(table.split_once("<tbody>").map_or("", |(_, rest)| rest).split("</tr>").next().unwrap())
}

/// Runs `checks` while a client writes to partition 2 of `hot`.
async fn under_load(client: &ClientConfig, id: &str, checks: impl Future<Output = ()>) {
    let producer = Producer::new(&client.clone().with("client.id", id).unwrap()).unwrap();
    let produce = async {
        loop {
            let record = Record::to("hot").partition(2).value(&[b'x'; 10_000]);
            producer.send(record).await.unwrap().await.unwrap();
        }
    };
    tokio::select! {
        () = produce => {}
        () = checks => {}
    }
}

#[tokio::test]
async fn busiest_come_first_and_a_client_leads_to_its_quota() {
    let world = World::start().await;
    world.topic("cold", 1).await;
    world.topic("hot", 3).await;
    let mut browser = world.console(|config| config.limits.sample_interval = Duration::from_millis(100));
    let checks = async {
        // Only the partition that receives all records has a share.
        let partitions = browser.until("/topics/hot/partitions?sort=-in", "/s 100 %").await.rows();
        assert!(partitions[0].starts_with("2 ") && partitions[1].contains("0 B/s 0 B/s"), "{partitions:?}");
        let overview = browser.until("/", "Busiest clients Client In Out Actions <script>").await;
        for (id, name) in [("topics", "hot "), ("partitions", "hot-2 on 1 "), ("brokers", "Broker 1 ")] {
            let row = first_row(&overview, &format!("busiest-{id}"));
            assert!(row.starts_with(name) && row.contains("B/s"), "{row}");
        }
        let busiest = text(overview.html.split_once(r#"id="busiest""#).unwrap().1);
        assert!(["cold", "hot-0", "ottla-console"].iter().all(|it| !busiest.contains(it)), "{busiest}");
        let internal = browser.get("/clients/internal").await.rows();
        assert!(internal.len() == 1 && internal[0].starts_with("ottla-console "), "{internal:?}");
        assert!(!browser.get("/clients").await.text().contains("ottla-console"));
        for (path, name) in [("/topics?sort=-in", "hot "), ("/brokers", "Broker 1 ")] {
            let row = browser.get(path).await.rows().remove(0);
            assert!(row.starts_with(name) && row.contains("B/s"), "{row}");
        }

        let clients = browser.until("/clients", "Actions <script>&user=root\"\u{fffd} ottla ").await;
        let row = &clients.rows()[0];
        assert!(
            row.contains("User:ANONYMOUS 127.0.0.1 hot ") && !clients.html.contains("<script>&"),
            "{row}"
        );
        assert_eq!(browser.get("/clients?q=user%3Droot").await.rows().len(), 1);
        let link =
            clients.html.split(r#"href=""#).find(|it| it.starts_with("/clients/connections?")).unwrap();
        let link = link.split('"').next().unwrap().replace("&#38;", "&");
        let connections = browser.get(&link).await.rows();
        assert!(!connections.is_empty() && connections.iter().all(|it| it.starts_with("<script>")));
        assert!(browser.get("/clients/connections").await.rows().len() > connections.len());

        let quota = clients.link("Quota").unwrap();
        let form = browser.get(&quota).await;
        let filled = |name: &str| form.attribute(&format!(r#"name="{name}" value"#));
        assert_eq!([filled("user"), filled("client-id")], ["", HOSTILE]);
        browser.submit(&form, &[("client-id", HOSTILE), ("producer_byte_rate", "20kB")]).await;
        browser.until("/clients?sort=-throttled", "s Quota").await;
        let form = browser.get(&quota).await;
        assert_eq!(form.attribute(r#"name="producer_byte_rate" value"#), "20000");
        browser.submit(&form, &[]).await.shows(200, "No quotas");
    };
    under_load(&world.client, HOSTILE, checks).await;
}

#[tokio::test]
async fn internal_topics_are_not_among_the_busiest() {
    let world = World::start().await;
    world.topic("quiet", 1).await;
    world.topic("_schemas", 1).await;
    let mut browser = world.console(|config| config.limits.sample_interval = Duration::from_millis(100));
    let offsets = [(TopicPartition::new("quiet", 0), Offset(0).into())].into();
    let traffic = async {
        loop {
            world.admin.commit_offsets("g", &offsets).await.unwrap();
            world.send(Record::to("_schemas").value(&[b'x'; 1000])).await;
            world.send(Record::to("quiet").value("v")).await;
        }
    };
    let overview = tokio::select! {
        () = traffic => unreachable!("the traffic has no end"),
        page = browser.until("/", "quiet-0 on 1") => page,
    };
    let busiest = text(overview.html.split_once(r#"id="busiest""#).unwrap().1);
    assert!(!busiest.contains("__consumer_offsets") && !busiest.contains("_schemas"), "{busiest}");
}

#[tokio::test]
async fn client_whose_id_a_form_would_change_has_no_link_to_a_quota() {
    let world = World::start().await;
    world.topic("t", 1).await;
    for id in ["odd\nline".to_owned(), "odd".repeat(10_000)] {
        let producer = Producer::new(&world.client.clone().with("client.id", id).unwrap()).unwrap();
        producer.send(Record::to("t")).await.unwrap().await.unwrap();
    }
    let page = world.console(|_| {}).get("/clients?q=odd").await;
    page.shows(200, "odd␊line").shows(200, "od… ottla").shows(200, "2 clients");
    assert!(page.link("Quota").is_none() && page.html.len() < 20_000);
}

#[tokio::test]
async fn first_page_of_a_session_has_the_history_of_the_brokers() {
    let world = World::of(TestBroker::builder().property("diagnosis.sample.interval.ms", 100)).await;
    world.topic("hot", 3).await;
    let sampled = async {
        loop {
            let history = ottla_admin::load::History::fetch(&world.admin, None, Duration::from_secs(60));
            if history.await.unwrap().rows.iter().filter(|it| it.rates.records_in > Some(0.0)).count() > 1 {
                break;
            }
            pause().await;
        }
    };
    under_load(&world.client, "earlier", sampled).await;
    let page = world.console(|_| {}).get("/").await;
    for unit in [" records/s at", " per second at"] {
        let tooltips = page.html.split("<title>").filter(|it| it.split('<').next().unwrap().contains(unit));
        assert!(tooltips.filter(|it| !it.starts_with("0 ")).count() > 0, "{unit}: {}", page.text());
    }
    assert_eq!(page.link("Last 24 hours").as_deref(), Some("/?span=24h"));
}

#[tokio::test]
async fn overview_names_a_broker_that_the_history_lacks() {
    let mut cluster =
        TestCluster::of(3, |_, broker| broker.property("diagnosis.sample.interval.ms", 100)).await;
    let client = ClientConfig::new(&cluster.broker(1).bootstrap_servers());
    cluster.broker(3).kill().await;
    let page = Browser::of(&client, |_| {}).until("/", "history from before this session lacks").await;
    let text = page.text();
    assert!(
        text.contains("lacks broker 3 Brokers online") || text.contains(", broker 3 Brokers online"),
        "{text}"
    );
}

#[tokio::test]
async fn events_are_listed_newest_first_and_filtered() {
    let world = World::start().await;
    world.topic("first", 1).await;
    world.topic("second", 1).await;
    let mut browser = world.console(|config| config.limits.sample_interval = Duration::from_millis(100));
    browser.fill("/topics/first/delete", &[("confirmation", "first")]).await;
    let rows = browser.until("/events?show=topic", "topic first was deleted").await.rows();
    assert_eq!(
        Vec::from_iter(rows.iter().map(|row| &row[24..])),
        [
            "topic deleted topic first was deleted first",
            "topic created topic second was created second",
            "topic created topic first was created first"
        ]
    );
    browser.get("/events").await.shows(200, "broker 1 was unfenced").shows(200, "the active controller");
    assert_eq!(browser.get("/events?q=unfenced").await.rows().len(), 1);
}

#[tokio::test]
async fn user_sees_the_load_only_with_describe_on_the_cluster_and_only_of_permitted_topics() {
    let world =
        World::of(TestBroker::builder().user("admin", "root").user("eve", "secret").authorizer()).await;
    let producer = Producer::new(&world.client.clone().with("client.id", "job").unwrap()).unwrap();
    for topic in ["payroll", "public"] {
        world.topic(topic, 1).await;
        producer.send(Record::to(topic).value("v")).await.unwrap().await.unwrap();
    }
    let mut root = world.console(|config| {
        config.identity = Identity::Login(MECHANISMS[..3].into());
        config.limits.sample_interval = Duration::from_millis(100);
    });
    let mut eve = root.other();
    let log_in = async |browser: &mut Browser, user: &str, password: &str| {
        browser.fill("/", &[("user", user), ("password", password), ("mechanism", "PLAIN")]).await
    };
    log_in(&mut root, "admin", "root").await.shows(200, "Busiest topics");
    let quota = root.get("/clients?q=payroll").await.link("Quota").unwrap();
    assert_eq!(quota, "/quotas/set?user=admin&client-id=job");
    let overview = log_in(&mut eve, "eve", "secret").await;
    assert!(!overview.shows(200, "The load is not shown. Your principal needs").text().contains("Busiest"));
    for path in ["/clients", "/clients/internal", "/clients/connections", "/events"] {
        eve.get(path).await.shows(403, "needs DESCRIBE on the cluster");
    }
    for (kind, resource) in [("TOPIC", "public"), ("CLUSTER", "kafka-cluster")] {
        let acl = [("principal", "User:eve"), ("permission", "ALLOW"), ("pattern", "LITERAL")];
        let acl = [&acl[..], &[("type", kind), ("resource", resource), ("operation", "DESCRIBE")]].concat();
        root.fill("/acls/add", &acl).await.shows(200, "Added 1 ACL.");
    }
    // The overview lists only topics with traffic.
    let produce = async {
        for topic in ["payroll", "public"].iter().cycle() {
            producer.send(Record::to(topic).value("v")).await.unwrap().await.unwrap();
        }
    };
    let checks = async {
        root.until("/", "payroll").await;
        for path in ["/", "/clients", "/clients/connections", "/events"] {
            assert!(!eve.until(path, "public").await.html.contains("payroll"), "{path}");
        }
    };
    tokio::select! {
        () = produce => {}
        () = checks => {}
    }
}
