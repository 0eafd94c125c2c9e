//! The console in Chromium. The crate's own tests cover the edge cases that need no real browser and binary.
//!
//! The flows run headless: on a node, with `ottla console` against Apache Kafka, and with a login over HTTPS.
//! Screenshots are saved in `target/e2e/console`.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use ottla_client::blocking::{Admin, Consumer, Producer, block_on};
use ottla_client::{ClientConfig, Record};
use ottla_e2e::browser::{Browser, ENTER, TAB, eventually};
use ottla_e2e::node::{Implementation, Node, free_ports};
use ottla_e2e::security::{ADMIN, Protocol, Security, password_of};
use serde_json::{Value, json};

use crate::Named;
use crate::standalone::Standalone;

pub const TESTS: &[Named] = &[
    ("flows", flows),
    ("flows_apache", flows_apache),
    ("login", login),
    ("schemas", schemas),
    ("phone", phone),
    ("load", load),
];

const MARKUP: &str = "<script>document.title='run'</script><img src=x onerror=alert(1)>";

/// Waits until a node has logged that its console is mounted.
fn mounted(node: &Node) -> Result<()> {
    eventually(|| {
        node.logged().contains("the console is at").then_some(()).context("the console is not mounted")
    })
}

/// Checks a page on a laptop, in both themes and on a phone.
fn inspect(browser: &Browser, name: &str) -> Result<()> {
    browser.until("document.title !== 'run' && !document.querySelector('main script, main img')")?;
    browser.resize(1280)?;
    browser
        .until("[...document.querySelectorAll('.scroll')].every((it) => it.scrollWidth <= it.clientWidth)")
        .with_context(|| format!("a table of the page {name} is clipped at 1280 pixels"))?;
    for (variant, theme, width) in [("-dark", "dark", 1360), ("-phone", "light", 390), ("", "light", 1360)] {
        browser.resize(width)?;
        browser.evaluate(&format!("document.documentElement.dataset.theme = '{theme}'"))?;
        browser.screenshot(&format!("{name}{variant}"))?;
        let overflows = browser.evaluate("document.documentElement.scrollWidth > innerWidth")?;
        ensure!(overflows == false, "the page {name} is wider than {width} pixels");
    }
    Ok(())
}

fn flows() -> Result<()> {
    let [http] = free_ports()?;
    let node = Node::start(Implementation::Ottla, &format!("http.listener={http}"))?;
    node.explained(mounted(&node).and_then(|()| walk(&node, &format!("http://{http}"))))
}

fn flows_apache() -> Result<()> {
    let node = Node::start(Implementation::Apache, "")?;
    let console = Standalone::start("console", &node)?;
    node.explained(walk(&node, &console.url).and_then(|()| without_counters(&node, &console.url)))
}

/// The pages about the load say what Apache Kafka does not report, and show the rest.
fn without_counters(node: &Node, url: &str) -> Result<()> {
    let (browser, config) = (Browser::start()?, ClientConfig::new(&node.bootstrap()));
    let mut consumer = Consumer::new(&config.with("group.id", "audit")?.with("client.id", "auditor")?)?;
    consumer.subscribe(["orders"])?;
    eventually(|| {
        consumer.poll(std::time::Duration::from_millis(200))?;
        (!consumer.assignment().is_empty()).then_some(()).context("no assignment")
    })?;
    browser.open(url)?;
    browser.shows("Apache Kafka does not report its load")?;
    browser.shows("Busiest partitions")?;
    inspect(&browser, "apache-overview")?;
    browser.click("Clients")?;
    browser.shows("auditor – 127.0.0.1 orders")?;
    inspect(&browser, "apache-clients")?;
    browser.click("Events")?;
    browser.shows("Apache Kafka does not report events")
}

/// Goes through every flow that needs no security.
fn walk(node: &Node, url: &str) -> Result<()> {
    let (browser, config) = (Browser::start()?, ClientConfig::new(&node.bootstrap()));
    browser.open(url)?;
    browser.shows("The cluster is healthy")?;
    browser.shows("Metadata quorum")?;
    create_topics(&browser)?;
    records(&browser, &config)?;
    browser.click("Overview")?;
    browser.until("document.querySelector('#live').innerText === 'Live'")?;
    let producer = Producer::new(&config)?;
    eventually(|| {
        producer.send(Record::to("copies").value("load"))?.wait()?;
        let rate = browser.evaluate("parseFloat(document.querySelector('.chart strong').innerText) > 0")?;
        (rate == true).then_some(()).context("the throughput chart shows nothing")
    })?;
    browser.screenshot("overview")?;
    groups(&browser, &config)?;
    let can_pause = node.implementation() == Implementation::Ottla;
    if can_pause {
        pauses(&browser, &config)?;
    }
    transactions(&browser, &config)?;
    cluster(&browser, node)?;
    operations(&browser, url)?;
    change_topics(&browser, url)?;
    if can_pause {
        timed_pause(&browser)?;
    }
    let errors = browser.errors()?;
    ensure!(errors.is_empty(), "{errors:?}");
    Ok(())
}

fn create_topics(browser: &Browser) -> Result<()> {
    for name in ["copies", "orders"] {
        browser.click("Topics")?;
        browser.click("Create topic")?;
        browser.fill("name", name)?;
        browser.fill("partitions", &format!("1{ENTER}"))?;
        browser.click("Create topic")?;
        browser.shows(&format!("Created topic {name}."))?;
    }
    Ok(())
}

fn records(browser: &Browser, config: &ClientConfig) -> Result<()> {
    let rows =
        |count: usize| browser.until(&format!("document.querySelectorAll('details').length === {count}"));
    for (key, value) in [("markup", MARKUP), ("=1+1", r#"{"total":12.50}"#)] {
        browser.click("Produce")?;
        browser.fill("key", key)?;
        browser.fill("value", value)?;
        browser.fill("headers", &format!("origin={key}"))?;
        browser.click("Produce")?;
        browser.shows("Produced a record")?;
    }
    browser.shows(MARKUP)?;
    browser.evaluate("document.querySelector('summary').focus()")?;
    browser.press(ENTER)?;
    browser.shows(r#"{ "total": 12.50 }"#)?;
    browser.screenshot("records")?;
    browser.shows("Retention 7 d")?;
    let time = "document.querySelector('summary .time').innerText.replace(' ', 'T')";
    let utc = browser.evaluate(&format!("Date.parse({time} + 'Z')"))?;
    browser.click("Show local times")?;
    browser.until(&format!("Date.parse({time}) === {utc} && Date.parse({time} + 'Z') !== {utc}"))?;
    browser.shows("Time (local)")?;
    browser.click("Show times in UTC")?;

    browser.click("Live tail")?;
    browser.until("document.querySelector('#live')?.innerText === 'Live'")?;
    Producer::new(config)?.send(Record::to("orders").key("late").value(MARKUP))?.wait()?;
    rows(3)?;
    browser.until("document.title !== 'run' && !document.querySelector('main script, main img')")?;
    browser.click("Stop")?;
    browser.shows("The live tail is stopped.")?;

    browser.click("Headers")?;
    browser.click("Hex")?;
    browser.fill("q", &format!("origin=markup{ENTER}"))?;
    browser.shows("3c 73 63 72 69 70 74")?;
    rows(1)?;
    for (origin, at, count) in [("Offset", "1", 2), ("Time", "-1h", 3)] {
        browser.click("Records")?;
        browser.click(origin)?;
        browser.fill("at", &format!("{at}{ENTER}"))?;
        browser.until(&format!("location.search.includes('at={at}')"))?;
        rows(count)?;
    }

    browser.click("Export")?;
    browser.click("CSV, for spreadsheets")?;
    browser.click("Download")?;
    let csv = browser.downloaded("orders.csv")?;
    ensure!(csv.contains(r#""'=1+1""#) && csv.lines().count() == 4, "{csv}");
    browser.click("Back")?;
    browser.click("Copy to topic")?;
    browser.fill("target", &format!("copies{ENTER}"))?;
    browser.click("Copy records")?;
    browser.shows("Copied 3 records from orders.")?;
    rows(3)
}

fn groups(browser: &Browser, config: &ClientConfig) -> Result<()> {
    let member = [("group.id", "<i>billing</i>"), ("client.id", "biller"), ("auto.offset.reset", "earliest")];
    let mut consumer = Consumer::new(
        &member.into_iter().try_fold(config.clone(), |it, (name, value)| it.with(name, value))?,
    )?;
    consumer.subscribe(["orders"])?;
    eventually(|| {
        (!consumer.poll(std::time::Duration::from_secs(1))?.is_empty()).then_some(()).context("no records")
    })?;
    browser.click("Groups")?;
    browser.click("<i>billing</i>")?;
    browser.click("Members")?;
    browser.shows("orders: 0")?;
    browser.click("Configs")?;
    browser
        .evaluate("document.querySelector('[aria-label=\"Edit consumer.session.timeout.ms\"]').click()")?;
    browser.fill("value", &format!("50s{ENTER}"))?;
    browser.click("Change config")?;
    browser.shows("consumer.session.timeout.ms 50000 50 s Group")?;
    inspect(browser, "group-configs")?;
    consumer.close()?;
    browser.click("Reset offsets")?;
    browser.click("Review")?;
    browser.shows("orders 0 3 0 -3")?;
    browser.click("Reset offsets")?;
    browser.shows("Reset the offsets of 1 partition.")?;
    browser.shows("Lag 3 records")?;
    browser.screenshot("group")?;
    Producer::new(config)?.send(Record::to("orders").value("unread"))?.wait()?;
    browser.shows("orders 0 – 0 4 4")?;
    browser.click("Delete group")?;
    browser.shows("The group must have no members.")?;
    browser.click("Delete group")?;
    browser.shows("No groups")
}

/// Pauses the partition of a running member, resets it and resumes it.
fn pauses(browser: &Browser, config: &ClientConfig) -> Result<()> {
    let member =
        [("group.id", "shipping"), ("auto.offset.reset", "earliest"), ("heartbeat.interval.ms", "300")];
    let mut consumer = Consumer::new(
        &member.into_iter().try_fold(config.clone(), |it, (name, value)| it.with(name, value))?,
    )?;
    consumer.subscribe(["orders"])?;
    let poll = |consumer: &mut Consumer| {
        let records = consumer.poll(std::time::Duration::from_millis(200))?;
        anyhow::Ok(records.iter().map(|record| record.offset().0).collect::<Vec<_>>())
    };
    eventually(|| poll(&mut consumer)?.contains(&3).then_some(()).context("the last record is not read"))?;
    // Without a committed offset, the form would ask where the partition continues.
    consumer.commit()?;
    for label in ["Groups", "shipping", "Pause", "orders"] {
        browser.click(label)?;
    }
    browser.fill("partition", "0")?;
    inspect(browser, "group-pause")?;
    browser.click("Pause")?;
    browser.shows("orders Paused 0")?;
    let admin = Admin::new(config)?;
    eventually(|| {
        poll(&mut consumer)?;
        let described = block_on(admin.as_async().describe_ownership("shipping"))?;
        let is_released = described.group.members.iter().all(|member| member.partitions.is_empty())
            && described.claimed.values().all(Vec::is_empty);
        ensure!(described.group.state == "Stable" && is_released, "the group is {described:?}");
        Ok(())
    })?;
    inspect(browser, "group-paused")?;

    browser.click("Reset offsets")?;
    browser.click("An offset")?;
    browser.fill("at", &format!("1{ENTER}"))?;
    browser.shows("orders 0 4 1 -3")?;
    browser.click("Reset offsets")?;
    browser.shows("Reset the offsets of 1 partition.")?;
    browser.shows("orders Paused 0")?;
    ensure!(poll(&mut consumer)?.is_empty(), "the paused partition was read");
    browser.click("Resume")?;
    browser.shows("The group continues at its committed offsets.")?;
    browser.click("Resume")?;
    browser.shows("Resumed.")?;
    browser.until("!document.body.innerText.includes('Paused')")?;
    let first = eventually(|| poll(&mut consumer)?.first().copied().context("no records"))?;
    ensure!(first == 1, "reading resumed at offset {first}");
    Ok(consumer.close()?)
}

/// Pauses all partitions of the group of [`pauses`] for a period.
fn timed_pause(browser: &Browser) -> Result<()> {
    for label in ["Groups", "shipping", "Pause"] {
        browser.click(label)?;
    }
    browser.fill("for", &format!("30m{ENTER}"))?;
    browser.shows(" left")?;
    inspect(browser, "group-paused-until")
}

fn transactions(browser: &Browser, config: &ClientConfig) -> Result<()> {
    let producer = Producer::new(
        &config.clone().with("transactional.id", "checkout")?.with("transaction.timeout.ms", 600_000)?,
    )?;
    producer.init_transactions()?;
    producer.begin_transaction()?;
    producer.send(Record::to("orders").value("undecided"))?.wait()?;
    for label in ["Transactions", "checkout", "Abort", "Abort and fence"] {
        browser.click(label)?;
    }
    browser.shows("Fenced the producer of checkout")?;
    ensure!(producer.commit_transaction().is_err(), "the aborted transaction was committed");
    Ok(())
}

fn cluster(browser: &Browser, node: &Node) -> Result<()> {
    browser.click("Brokers")?;
    browser.click(&format!("Broker {}", node.id()))?;
    browser.shows("Log directories")?;
    browser.click("Quotas")?;
    browser.click("Add quota")?;
    browser.fill("user", "alice")?;
    browser.fill("producer_byte_rate", &format!("1048576{ENTER}"))?;
    browser.shows("1 MiB/s")?;
    browser.click("Reassignments")?;
    browser.click("Reassign a partition")?;
    browser.fill("topic", "orders")?;
    browser.fill("partition", "0")?;
    browser.fill("replicas", &format!("{}{ENTER}", node.id()))?;
    browser.click("Start reassignment")?;
    browser.shows("Started to reassign orders-0.")
}

fn operations(browser: &Browser, url: &str) -> Result<()> {
    browser.click("Balancer")?;
    browser.shows("The balancer is off")?;
    browser.screenshot("balancer")?;
    browser.click("Plan")?;
    browser.shows("Brokers before and after")?;
    browser.click("Status")?;
    browser.click("Start maintenance")?;
    browser.shows("cannot be stopped safely now")?;

    browser.open(&format!("{url}/topics/copies/partitions"))?;
    for label in ["Delete records", "All records", "Review"] {
        browser.click(label)?;
    }
    browser.shows("Topic copies Records to delete")?;
    browser.click("Delete records")?;
    browser.shows("Deleted records of 1 partition.")?;
    browser.shows("Records 0 Size")
}

/// A node with a name, in a window of a phone's width.
fn phone() -> Result<()> {
    let [http] = free_ports()?;
    let configs = format!("http.listener={http}\nhttp.console.cluster.name=Staging");
    let node = Node::start(Implementation::Ottla, &configs)?;
    node.explained(mounted(&node).and_then(|()| narrow_pages(&node, &format!("http://{http}"))))
}

fn narrow_pages(node: &Node, url: &str) -> Result<()> {
    let (browser, config) = (Browser::start()?, ClientConfig::new(&node.bootstrap()));
    browser.resize(390)?;
    browser.open(url)?;
    browser.shows("Staging")?;
    create_topics(&browser)?;
    Producer::new(&config)?.send(Record::to("orders").key("k").value(MARKUP))?.wait()?;
    let mut consumer =
        Consumer::new(&config.with("group.id", "billing")?.with("auto.offset.reset", "earliest")?)?;
    consumer.subscribe(["orders"])?;
    eventually(|| {
        (!consumer.poll(std::time::Duration::from_secs(1))?.is_empty()).then_some(()).context("no records")
    })?;
    consumer.close()?;

    let is_seen = "((it) => { const box = it.getBoundingClientRect(); \
                   return box.width > 0 && box.left >= 0 && box.right <= 390; })";
    let broker = format!("/brokers/{}", node.id());
    for (path, figure) in [
        ("/groups", "Lag"),
        ("/topics", "Size"),
        ("/", "Disk used"),
        ("/topics/orders/partitions", "Records"),
        ("/topics/orders/configs", "Value"),
        (&broker, "Free"),
        ("/balancer", "Disk used"),
        ("/balancer/plan", "Data"),
    ] {
        browser.open(&format!("{url}{path}"))?;
        let checks = [
            format!("{is_seen}(document.querySelector('td[data-label=\"{figure}\"]'))"),
            format!("[...document.querySelectorAll('.sidebar nav a, td:not(:empty)')].every({is_seen})"),
            "document.documentElement.scrollWidth <= 390".to_owned(),
        ];
        checks.iter().try_for_each(|check| browser.until(check)).with_context(|| format!("check {path}"))?;
    }
    browser.click("Groups")?;
    // A word that is broken has two boxes.
    browser.until(
        "((range) => (range.selectNodeContents(document.querySelector('td[data-label=Type]').firstChild), \
         range.getClientRects().length === 1))(new Range())",
    )?;
    browser.screenshot("phone-groups")?;
    browser.open(&format!("{url}/topics/orders"))?;
    browser.until(
        "((it) => it.offsetWidth > 250 && it.scrollHeight <= it.clientHeight)\
         (document.querySelector('summary > :nth-child(5)'))",
    )?;
    let errors = browser.errors()?;
    ensure!(errors.is_empty(), "{errors:?}");
    Ok(())
}

fn change_topics(browser: &Browser, url: &str) -> Result<()> {
    // By keyboard alone: the first stop skips the navigation, and `/` searches while typing.
    browser.open(&format!("{url}/topics?sort=-name"))?;
    browser.press(&format!("{TAB}{ENTER}{TAB}"))?;
    browser.until("document.activeElement.innerText === 'Create topic'")?;
    browser.press("/cop")?;
    browser
        .until("document.querySelectorAll('tbody tr').length === 1 && location.search.includes('q=cop')")?;
    browser.click("copies")?;
    browser.click("Add partitions")?;
    browser.click("Review")?;
    browser.click("Add partitions")?;
    browser.shows("Topic copies now has 2 partitions.")?;
    browser.click("Configs")?;
    browser.fill("q", "retention.bytes")?;
    browser.until("location.search.includes('q=retention.bytes')")?;
    browser.click("Edit")?;
    browser.fill("value", &format!("1073741824{ENTER}"))?;
    browser.click("Change config")?;
    browser.shows("1073741824 1 GiB Topic")?;

    let background = "getComputedStyle(document.body).backgroundColor";
    let light = browser.evaluate(background)?;
    browser.click("Light or dark")?;
    browser.click("Delete")?;
    browser.until(&format!("{background} !== {light}"))?;
    browser.screenshot("delete-dark")?;
    browser.fill("confirmation", &format!("copies{ENTER}"))?;
    browser.shows("Deleted topic copies.")
}

/// The pages of a node's registry, and records with a schema. Both the schema and the records contain markup.
fn schemas() -> Result<()> {
    let [http, registry] = free_ports()?;
    let node = Node::start(
        Implementation::Ottla,
        &format!("http.listener={http}\nschema.registry.listener={registry}"),
    )?;
    let config = ClientConfig::new(&node.bootstrap());
    let walk = || walk_schemas(&config, &format!("http://{http}"), &format!("http://{registry}"));
    node.explained(mounted(&node).and_then(|()| walk()))
}

fn walk_schemas(config: &ClientConfig, url: &str, registry: &str) -> Result<()> {
    let agent: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
    let register = |subject: &str, body: Value| {
        let request = agent.post(format!("{registry}/subjects/{subject}/versions"));
        request.content_type("application/json").send(body.to_string()).context("register a schema")
    };
    let mut fields = vec![json!({"name": "item", "type": "string"}), json!({"name": "count", "type": "int"})];
    for _ in 0..2 {
        let schema = json!({"type": "record", "name": "Order", "doc": MARKUP, "fields": fields});
        register("orders-value", json!({"schema": schema.to_string()}))?;
        fields[1]["type"] = "long".into();
        fields.push(json!({"name": "note", "type": "string", "default": MARKUP}));
    }
    register("%3Cscript%3E", json!({"schemaType": "JSON", "schema": json!({"title": MARKUP}).to_string()}))?;
    let browser = Browser::start()?;
    let inspect = |name: &str| inspect(&browser, name);
    browser.open(&format!("{url}/schemas"))?;
    browser.click("Register schema")?;
    browser.fill("subject", "counts-value")?;
    for (schema, verdict) in
        [("int", "first version"), ("string", "not compatible"), ("long", "Compatible BACKWARD")]
    {
        browser.fill("schema", &json!({"type": schema, "doc": MARKUP}).to_string())?;
        browser.click("Check")?;
        browser.shows(verdict)?;
        inspect(&format!("schema-register-{schema}"))?;
        if schema != "string" {
            browser.click("Register schema")?;
            browser.shows("Registered the schema")?;
            browser.click("New version")?;
        }
    }
    create_topics(&browser)?;
    browser.click("Produce")?;
    browser.fill("value", &json!({"item": MARKUP, "count": "two"}).to_string())?;
    browser.click("Produce")?;
    browser.shows("The value does not fit version 2 of orders-value")?;
    inspect("schema-produce")?;
    browser.fill("value", &json!({"item": MARKUP, "count": 2}).to_string())?;
    browser.click("Produce")?;
    browser.shows("Produced a record")?;
    browser.click("Live tail")?;
    browser.until("document.querySelector('#live')?.innerText === 'Live'")?;
    let producer = Producer::new(config)?;
    for value in [&b"\0\0\0\0\x09\x02"[..], b"\0\0\0\0\x01\x10<script>\xce\x49"] {
        producer.send(Record::to("orders").key(&4_000_000_123_i64.to_be_bytes()).value(value))?.wait()?;
    }
    browser.shows(r#"4000000123 {"item":"<script>","count":4711}"#)?;
    browser.evaluate("document.querySelectorAll('details').forEach((record) => { record.open = true })")?;
    browser.shows(&format!(r#""note": "{MARKUP}""#))?;
    browser.shows("Not decoded: schema 9")?;
    inspect("schema-records")?;
    browser.fill("q", &format!("\"count\":4711{ENTER}"))?;
    browser.shows("1 record found")?;
    browser.evaluate("document.querySelector('details').open = true")?;
    browser.click("schema 1")?;
    browser.shows(&format!(r#""doc": "{MARKUP}""#))?;
    inspect("schema")?;
    browser.click("Changes")?;
    browser.shows("From version 1 to version 2")?;
    browser.until(
        "[...document.querySelectorAll('.hunk .good')].some((line) => line.innerText.includes('<script>'))",
    )?;
    inspect("schema-changes")?;
    browser.click("Schemas")?;
    browser.shows("counts-value AVRO 2 5")?;
    browser.shows("orders-value AVRO 2 2")?;
    inspect("schemas")?;
    browser.click("<script>")?;
    browser.shows(&format!(r#""title": "{MARKUP}""#))?;
    let errors = browser.errors()?;
    ensure!(errors.is_empty(), "{errors:?}");
    Ok(())
}

/// The busiest partition and client, the way from that client to its quota, the events, and the search by fields.
fn load() -> Result<()> {
    let [http] = free_ports()?;
    let configs = format!("http.listener={http}\ndiagnosis.sample.interval.ms=1000\nnum.partitions=4");
    let node = Node::start(Implementation::Ottla, &configs)?;
    let producer = Producer::new(&ClientConfig::new(&node.bootstrap()).with("client.id", MARKUP)?)?;
    let is_over = AtomicBool::new(false);
    let produce = || {
        for number in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
            let status = if number % 10 == 8 { "FAILED" } else { "PAID" };
            let value = json!({"status": status, "order": {"total": number}, "note": MARKUP}).to_string();
            producer
                .send(Record::to("orders").partition(2).key(&format!("ord-{number}")).value(&value))?
                .wait()?;
        }
        Ok(())
    };
    node.explained(std::thread::scope(|scope| {
        let producing = scope.spawn(produce);
        let walked = mounted(&node).and_then(|()| walk_load(&format!("http://{http}")));
        is_over.store(true, Ordering::Relaxed);
        producing.join().expect("the producer does not panic").and(walked)
    }))
}

fn walk_load(url: &str) -> Result<()> {
    let browser = Browser::start()?;
    let leads = |table: &str, text: &str| {
        let row = format!("document.querySelector('#{table} tbody tr')?.innerText");
        browser.until(&format!("{row}?.startsWith({}) && /iB\\/s/.test({row})", json!(text)))
    };
    browser.open(url)?;
    leads("busiest-partitions", "orders-2")?;
    leads("busiest-clients", MARKUP)?;
    inspect(&browser, "load-overview")?;
    browser.click("Brokers")?;
    leads("list", "Broker")?;
    inspect(&browser, "load-brokers")?;
    browser.click("Topics")?;
    leads("list", "orders")?;
    inspect(&browser, "load-topics")?;
    browser.open(&format!("{url}/topics/orders/partitions"))?;
    browser.shows("iB/s 100 %")?;
    inspect(&browser, "load-partitions")?;

    browser.click("Records")?;
    browser.fill("fields", "status, order.total, note")?;
    browser.fill("where", &format!("status=FAILED && order.total<30{ENTER}"))?;
    browser.shows("3 records found")?;
    inspect(&browser, "load-search")?;
    browser.fill("key", &format!("ord-18{ENTER}"))?;
    browser.shows("1 record found")?;

    browser.click("Events")?;
    browser.shows("topic orders was created")?;
    inspect(&browser, "load-events")?;
    browser.click("Clients")?;
    browser.click("Connections")?;
    leads("list", MARKUP)?;
    inspect(&browser, "load-connections")?;
    browser.click("Clients")?;
    browser.click("Quota")?;
    browser.until(&format!("document.querySelector('[name=client-id]')?.value === {}", json!(MARKUP)))?;
    browser.fill("producer_byte_rate", &format!("2kB{ENTER}"))?;
    browser.shows("Saved the quotas.")?;
    browser.click("Clients")?;
    browser.until("document.querySelector('td[data-label=Throttled] .warn')")?;
    inspect(&browser, "load-clients")?;
    let errors = browser.errors()?;
    ensure!(errors.is_empty(), "{errors:?}");
    Ok(())
}

/// A secured node, whose console uses HTTPS with the node's certificate.
fn login() -> Result<()> {
    let ([http], security) = (free_ports()?, Security::new(Protocol::SaslSsl)?);
    let node =
        Node::start_secured(Implementation::Ottla, &security, &format!("http.listener=https://{http}"))?;
    node.explained(mounted(&node).and_then(|()| rights(&format!("https://{http}"))))
}

fn rights(url: &str) -> Result<()> {
    let browser = Browser::start()?;
    let log_in = |user: &str, password: &str| {
        browser.shows("Log in to Ottla")?;
        browser.fill("user", user)?;
        browser.fill("password", &format!("{password}{ENTER}"))
    };
    browser.open(&format!("{url}/users"))?;
    log_in(ADMIN, "wrong")?;
    browser.shows("The login failed.")?;
    browser.screenshot("login")?;
    log_in(ADMIN, &password_of(ADMIN))?;
    browser.click("Add user")?;
    browser.fill("user", "eve")?;
    browser.fill("password", "secret")?;
    browser.fill("repeated", &format!("secret{ENTER}"))?;
    browser.shows("eve SCRAM-SHA-512")?;
    browser.until("document.cookie === ''")?;
    create_topics(&browser)?;
    browser.click("ACLs")?;
    browser.click("Add ACLs")?;
    browser.fill("principal", "User:eve")?;
    browser.fill("resource", "copies")?;
    browser.click("Read")?;
    browser.click("Add ACLs")?;
    browser.shows("User:eve Allow Read Topic copies")?;
    browser.click("Log out")?;

    log_in("eve", "secret")?;
    browser.click("Topics")?;
    browser.until(
        "[...document.querySelectorAll('tbody a')].map((link) => link.innerText).join() === 'copies'",
    )?;
    browser.click("copies")?;
    browser.click("Delete")?;
    browser.fill("confirmation", &format!("copies{ENTER}"))?;
    browser.shows("Not permitted")?;
    for path in ["/topics/orders", "/acls", "/users"] {
        browser.open(&format!("{url}{path}"))?;
        browser.shows("Not permitted")?;
    }
    browser.screenshot("not-permitted")?;
    let errors = browser.errors()?;
    ensure!(errors.is_empty(), "{errors:?}");
    Ok(())
}
