//! The guard, logins and sessions, and what ACLs allow.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_client::Record;
use ottla_console::{ConsoleConfig, Identity, MECHANISMS, Mode};
use ottla_testing::{ApiKey, ErrorCode, Fault, TestBroker};
use ottla_timers::Timer;

use crate::browser::{Browser, Page, World};

/// Every path that changes the cluster.
const CHANGES: [&str; 31] = [
    "/new-topic",
    "/topics/t/copy",
    "/topics/t/produce",
    "/topics/t/configure",
    "/topics/t/grow",
    "/topics/t/delete",
    "/schema/compatibility",
    "/schema/delete",
    "/group/reset",
    "/group/delete",
    "/group/delete-offsets",
    "/transaction/abort",
    "/acls/add",
    "/acls/delete",
    "/users/set",
    "/users/delete",
    "/quotas/set",
    "/quotas/delete",
    "/reassignments/start",
    "/reassignments/cancel",
    "/reassignments/spread",
    "/reassignments/unthrottle",
    "/topics/t/replication",
    "/topics/t/delete-records",
    "/brokers/elect",
    "/brokers/scrub/run",
    "/brokers/1/configure",
    "/brokers/1/retire",
    "/brokers/1/cancel-retirement",
    "/brokers/1/start-maintenance",
    "/brokers/1/end-maintenance",
];

async fn secured(configure: impl FnOnce(&mut ConsoleConfig)) -> (World, Browser) {
    let builder = TestBroker::builder().user("admin", "root").user("eve", "secret").tls().authorizer();
    let world = World::of(builder).await;
    let browser = world.console(|config| {
        config.identity = Identity::Login(MECHANISMS[..3].into());
        configure(config);
    });
    (world, browser)
}

async fn log_in(browser: &mut Browser, user: &str, password: &str) -> Page {
    browser.fill("/topics", &[("user", user), ("password", password), ("mechanism", "PLAIN")]).await
}

#[tokio::test]
async fn unknown_host_is_rejected_and_every_response_has_the_security_headers() {
    let world = World::start().await;
    let mut browser = world.console(|config| config.hosts = vec!["kafka.test".into()]);
    let hosts = [
        "LOCALHOST",
        "127.0.0.1:1",
        "[::1]:1",
        "Kafka.test:8",
        "other.test",
        "localhost.other.test",
        "a@localhost",
        "",
    ];
    for (host, status) in hosts.into_iter().zip([200, 200, 200, 200, 421, 421, 421, 421]) {
        for path in ["/topics", "/assets/console.js"] {
            let page = browser.send("GET", path, &[("host", host)], &[]).await;
            assert_eq!((page.status, page.header("x-content-type-options")), (status, "nosniff"), "{host}");
            assert!(
                page.header("content-security-policy").starts_with("default-src 'none'; script-src 'self';")
            );
        }
    }
    assert_eq!(browser.get("/no/such/page").await.shows(404, "no page").header("cache-control"), "no-store");
    assert_eq!(browser.send("DELETE", "/topics/t/delete", &[], &[]).await.status, 405);
}

#[tokio::test]
async fn change_needs_a_post_from_this_origin_with_the_token_of_this_browser() {
    let world = World::start().await;
    world.topic("t", 1).await;
    let mut browser = world.console(|_| {});
    let token = browser.get("/topics/t/delete?confirmation=t&confirmed=yes").await.token();
    let foreign = browser.other().get("/topics/t/delete").await.token();
    for (headers, token) in [
        (&[][..], ""),
        (&[], foreign.as_str()),
        (&[("cookie", "")], &token),
        (&[("origin", "http://localhost:1")], &token),
        (&[("origin", "null")], &token),
        (&[("sec-fetch-site", "same-site")], &token),
    ] {
        let cookies = browser.cookies.clone();
        let page = browser
            .send("POST", "/topics/t/delete", headers, &[("csrf", token), ("confirmation", "t")])
            .await;
        page.shows(403, "Form rejected");
        browser.cookies = cookies;
    }
    browser.send("POST", "/topics", &[], &[("csrf", &token)]).await.shows(405, "accepts no form");
    assert!(world.admin.metadata().await.unwrap().topic("t").is_some());
    browser.fill("/topics/t/delete", &[("confirmation", "t")]).await.shows(200, "Deleted topic t.");
}

#[tokio::test]
async fn read_only_console_rejects_every_change_and_offers_none() {
    let world = World::start().await;
    world.topic("t", 1).await;
    let settings: [fn(&mut ConsoleConfig); 3] = [
        |config| config.mode = Mode::ReadOnly,
        |config| config.address = [0, 0, 0, 0].into(),
        |config| config.hosts = vec!["proxy.test".into()],
    ];
    for configure in settings {
        let mut browser = world.console(configure);
        let token = browser.get("/new-topic").await.shows(200, "This console is read-only.").token();
        for path in CHANGES {
            browser
                .send("POST", path, &[], &[("csrf", &token), ("confirmation", "t")])
                .await
                .shows(403, "read-only");
        }
        for path in [
            "/topics",
            "/topics/t",
            "/topics/t/partitions",
            "/topics/t/configs",
            "/quotas",
            "/",
            "/clients",
            "/clients/connections",
            "/brokers",
            "/brokers/1",
            "/brokers/scrub",
            "/balancer",
            "/reassignments",
        ] {
            let page = browser.get(path).await;
            assert!(page.status == 200 && !CHANGES.iter().any(|change| page.html.contains(change)), "{path}");
        }
    }
    let mut local = world.console(|_| {});
    let token = local.get("/new-topic").await.token();
    let fields = [("csrf", &*token), ("confirmation", "t")];
    for header in [
        ("x-forwarded-for", "192.0.2.1"),
        ("x-forwarded-proto", "http"),
        ("x-forwarded-port", "443"),
        ("forwarded", "for=192.0.2.1"),
        ("via", "1.1 proxy"),
        ("x-real-ip", "192.0.2.1"),
        ("host", "192.0.2.1:9404"),
        ("host", "[2001:db8::1]:9404"),
    ] {
        local.send("POST", "/topics/t/delete", &[header], &fields).await.shows(403, "read-only");
        local.send("GET", "/topics/t", &[header], &[]).await.shows(200, "Records are hidden");
    }
    for host in ["127.0.0.2:9404", "[::1]:9404", "LOCALHOST:9404"] {
        local.send("GET", "/topics/t", &[("host", host)], &[]).await.shows(200, "Copy to topic");
    }
    let mut exposed =
        world.console(|config| (config.address, config.mode) = ([0, 0, 0, 0].into(), Mode::ReadWrite));
    exposed.fill("/topics/t/produce", &[("value", "v")]).await.shows(200, "at offset 0");
}

#[tokio::test]
async fn records_are_hidden_without_a_login_beyond_loopback_until_the_mode_is_set() {
    let world = World::start().await;
    world.topic("t", 1).await;
    world.send(Record::to("t").value("salary-9000")).await;
    let exposed = |mode| world.console(|config| (config.address, config.mode) = ([0, 0, 0, 0].into(), mode));
    let (mut auto, mut read_only) = (exposed(Mode::Auto), exposed(Mode::ReadOnly));
    for (path, status) in [
        ("/topics/t", 200),
        ("/topics/t?q=salary&live=yes", 200),
        ("/topics/t/record?partition=0&at=0", 403),
        ("/topics/t/record?partition=0&at=0&download=value", 403),
        ("/topics/t/export?file=csv", 403),
    ] {
        let page = auto.get(path).await;
        assert!(!page.shows(status, "http.console.mode=read-only").html.contains("salary-9000"), "{path}");
        read_only.get(path).await.shows(200, "salary-9000");
    }
    assert_eq!(auto.events("/topics/t/tail?cursor=0_0").await.err(), Some(403));
    auto.get("/topics/t/partitions").await.shows(200, "Records 1");
}

#[tokio::test]
async fn login_accepts_only_the_credentials_of_the_form_and_starts_a_new_session() {
    let (_world, mut browser) = secured(|config| config.is_https = true).await;
    for path in CHANGES.into_iter().chain(["/", "/live", "/topics/t/export?file=csv", "/topics/t/tail"]) {
        assert!(
            browser.send("GET", path, &[], &[]).await.header("location").starts_with("/login?next="),
            "{path}"
        );
    }
    let form = browser.get("/login").await;
    let cookie = form.header("set-cookie");
    assert!(
        cookie.starts_with("__Host-") && cookie.ends_with("; Path=/; HttpOnly; SameSite=Lax; Secure"),
        "{cookie}"
    );
    let posted = browser
        .send("POST", "/new-topic", &[], &[("csrf", &form.token()), ("name", "t"), ("confirmed", "y")])
        .await;
    assert!(posted.header("location").starts_with("/login"));
    assert!(
        !log_in(&mut browser, "eve", "wrong-password")
            .await
            .shows(403, "The login failed.")
            .html
            .contains("wrong-password")
    );
    log_in(&mut browser, " ", " ").await.shows(400, "Enter a user name");
    browser
        .fill("/login", &[("user", "eve"), ("password", "x"), ("mechanism", "OAUTHBEARER")])
        .await
        .shows(400, "offered");

    for (mechanism, next) in
        [("PLAIN", "//other.test"), ("SCRAM-SHA-256", "/\\other.test"), ("SCRAM-SHA-512", "/\t/other.test")]
    {
        let token = browser.get("/login").await.token();
        let mut earlier = browser.other();
        earlier.cookies = browser.cookies.clone();
        let fields = [
            ("csrf", &*token),
            ("user", "eve"),
            ("password", "secret"),
            ("mechanism", mechanism),
            ("next", next),
        ];
        assert_eq!(browser.send("POST", "/login", &[], &fields).await.header("location"), "/");
        earlier.get("/topics").await.shows(200, "Log in to Ottla");
        let (page, mut updates) = (browser.get("/topics").await, browser.events("/live").await.unwrap());
        assert!(page.html.contains(r#"<dd id="user">eve</dd>"#));
        browser.submit(&page, &[]).await.shows(200, "Log in to Ottla");
        while updates.next().await.is_some() {}
    }
}

#[tokio::test]
async fn failed_login_names_neither_brokers_nor_files() {
    let (mut world, mut browser) = secured(|config| {
        config.client.set("default.api.timeout.ms", 500).unwrap();
    })
    .await;
    let mut misconfigured = world.console(|config| {
        config.identity = Identity::Login(vec!["PLAIN"]);
        config.client.set("ssl.keystore.location", "/no/such/store").unwrap();
    });
    let page = log_in(&mut misconfigured, "eve", "secret").await;
    assert!(!page.shows(502, "cannot connect to the cluster").html.contains("/no/such"));
    let address = world.broker.bootstrap_servers();
    world.broker.stop().await;
    let page = log_in(&mut browser, "eve", "secret").await;
    assert!(!page.shows(504, "The cluster does not respond").html.contains(&address));
}

#[tokio::test]
async fn token_logs_in_with_oauthbearer() {
    let jaas = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;";
    let builder = TestBroker::builder()
        .user("eve", "secret")
        .property("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512,OAUTHBEARER")
        .property("listener.name.controller.sasl.enabled.mechanisms", "PLAIN")
        .property("listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config", jaas);
    let world = World::of(builder).await;
    let mut browser = world.console(|config| config.identity = Identity::Login(vec!["OAUTHBEARER"]));
    for (expiry, status) in [(1, 403), (4_000_000_000_u64, 200)] {
        let [head, claims] = [r#"{"alg":"none"}"#.to_owned(), format!(r#"{{"sub":"olga","exp":{expiry}}}"#)];
        let token = format!("{}.{}.", URL_SAFE_NO_PAD.encode(head), URL_SAFE_NO_PAD.encode(claims));
        let page = browser.fill("/topics", &[("password", &token), ("mechanism", "OAUTHBEARER")]).await;
        assert_eq!((page.status, page.html.contains(">olga<")), (status, status == 200), "{}", page.text());
    }
}

#[tokio::test]
async fn user_without_rights_sees_nothing_until_an_acl_allows_it() {
    let (world, mut root) = secured(|_| {}).await;
    world.topic("payroll", 1).await;
    world.send(Record::to("payroll").value("salary-9000")).await;
    let mut eve = root.other();
    log_in(&mut root, "admin", "root").await.shows(200, "payroll");
    log_in(&mut eve, "eve", "secret").await.shows(200, "No topics");
    eve.get("/").await.shows(200, "The quorum is not shown");
    for path in [
        "/topics/payroll",
        "/topics/payroll/export?file=csv",
        "/acls",
        "/users",
        "/quotas",
        "/brokers/1",
        "/brokers/scrub",
        "/group?id=g",
    ] {
        eve.get(path).await.shows(403, "Not permitted");
    }
    eve.fill("/brokers/scrub/run", &[]).await.shows(403, "Not permitted");
    eve.confirm("/new-topic", &[("name", "mine")]).await.shows(403, "Not permitted");

    let acl = |operation| {
        [
            ("principal", "User:eve"),
            ("permission", "ALLOW"),
            ("type", "TOPIC"),
            ("pattern", "PREFIXED"),
            ("resource", "pay"),
            ("operation", operation),
        ]
    };
    root.fill("/acls/add", &acl("CLUSTER_ACTION")).await.shows(400, "Topic has no operation ClusterAction");
    let acls = root.fill("/acls/add", &acl("DESCRIBE")).await;
    assert_eq!(acls.rows(), ["User:eve Allow Describe Topic pay Prefix * Delete"]);
    eve.get("/topics/payroll").await.shows(403, "TOPIC_AUTHORIZATION_FAILED");
    eve.get("/topics/payroll/produce?partition=0&at=0").await.shows(403, "TOPIC_AUTHORIZATION_FAILED");
    root.fill("/acls/add", &acl("READ")).await.shows(200, "Added 1 ACL.");
    eve.get("/topics/payroll").await.shows(200, "salary-9000");
    eve.fill("/topics/payroll/produce", &[("value", "v")]).await.shows(403, "Not permitted");

    let delete = acls.link("Delete").unwrap();
    root.get(&delete.replace("DESCRIBE", "ANY")).await.shows(400, "Choose a valid operation.");
    assert_eq!(root.fill(&delete, &[]).await.rows(), ["User:eve Allow Read Topic pay Prefix * Delete"]);
    root.fill(&delete, &[]).await.shows(404, "This ACL does not exist.");
}

#[tokio::test]
async fn sessions_are_limited_in_number_and_in_time() {
    let (world, mut first) =
        secured(|config| (config.limits.sessions_max, config.limits.user_sessions_max) = (1, 1)).await;
    let mut second = first.other();
    log_in(&mut first, "eve", "secret").await.shows(200, "No topics");
    log_in(&mut second, "admin", "root").await.shows(429, "limit of 1 sessions");
    log_in(&mut second, "eve", "secret").await.shows(200, "No topics");
    first.get("/topics").await.shows(200, "Log in to Ottla");

    let mut brief = world.console(|config| {
        (config.identity, config.limits.session_lifetime) = (Identity::Login(vec!["PLAIN"]), Duration::ZERO);
    });
    log_in(&mut brief, "eve", "secret").await.shows(200, "Log in to Ottla");
}

#[tokio::test]
async fn scram_user_is_added_and_deleted() {
    let (_world, mut root) = secured(|_| {}).await;
    log_in(&mut root, "admin", "root").await;
    let form = |repeated| {
        [("user", "<b>ob"), ("mechanism", "SCRAM-SHA-256"), ("password", "hunter2"), ("repeated", repeated)]
    };
    assert!(
        !root
            .fill("/users/set", &form("other"))
            .await
            .shows(400, "The passwords differ.")
            .html
            .contains("hunter2")
    );
    let users = root.fill("/users/set", &form("hunter2")).await;
    assert_eq!(users.rows()[0], "<b>ob SCRAM-SHA-256 8,192 Set password Delete");
    let page = root.other().fill("/topics", &form("")).await;
    assert!(page.shows(200, "No topics").html.contains("&#60;b&#62;ob") && !page.html.contains("<b>"));
    let left = root.fill(&users.link("Delete").unwrap(), &[]).await.rows();
    assert_eq!(left.len(), users.rows().len() - 1);
}

/// A panic in a handler would stop the node that serves the console.
#[tokio::test]
async fn extreme_values_in_any_field_get_a_response() {
    let _timer = Timer::MetadataSpacing.set_ms(10);
    const NAMES: [&str; 22] = [
        "id",
        "name",
        "topic",
        "target",
        "partition",
        "partitions",
        "replicas",
        "count",
        "at",
        "cursor",
        "plan",
        "page",
        "sort",
        "q",
        "value",
        "key",
        "user",
        "password",
        "repeated",
        "principal",
        "resource",
        "producer_byte_rate",
    ];
    const VIEWS: [&str; 6] =
        ["/topics", "/topics/t", "/topics/t/record", "/topics/t/export", "/group", "/transaction"];
    let world = World::start().await;
    world.topic("t", 1).await;
    let mut browser = world.console(|_| {});
    let token = browser.get("/new-topic").await.token();
    let fixed = [
        ("csrf", &*token),
        ("confirmed", "yes"),
        ("from", "offset"),
        ("mechanism", "SCRAM-SHA-256"),
        ("type", "TOPIC"),
        ("pattern", "LITERAL"),
        ("permission", "ALLOW"),
        ("operation", "READ"),
    ];
    for value in ["", "-9223372036854775808", "18446744073709551615", "\0\n\u{202e}", &"x".repeat(40_000)] {
        let fields: Vec<_> = NAMES.map(|name| (name, value)).into_iter().chain(fixed).collect();
        for path in CHANGES {
            let page = browser.send("POST", path, &[], &fields).await;
            assert!(page.status < 500, "{path}: {:.300}", page.text());
        }
        for (path, name) in
            VIEWS.iter().flat_map(|path| ["id", "at", "page", "cursor"].map(|name| (path, name)))
        {
            let query = [(name, value), ("partition", "0"), ("from", "offset"), ("at", "0"), ("file", "csv")];
            let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
            let page = browser.get(&format!("{path}?{query}")).await;
            assert!(page.status < 500, "{path} {name}: {:.300}", page.text());
        }
    }
}

#[tokio::test]
async fn list_shows_a_new_entry_when_the_broker_applies_it_late() {
    let (world, mut root) = secured(|_| {}).await;
    log_in(&mut root, "admin", "root").await;
    let quota = [("user", "late"), ("request_percentage", "50")];
    let user = [("user", "late"), ("mechanism", "SCRAM-SHA-256"), ("password", "p"), ("repeated", "p")];
    let acl = [
        ("principal", "User:late"),
        ("permission", "ALLOW"),
        ("type", "TOPIC"),
        ("pattern", "LITERAL"),
        ("resource", "t"),
        ("operation", "READ"),
    ];
    for (path, fields, describe) in [
        ("/quotas/set", &quota[..], ApiKey::DescribeClientQuotas),
        ("/users/set", &user, ApiKey::DescribeUserScramCredentials),
        ("/acls/add", &acl, ApiKey::DescribeAcls),
    ] {
        // These responses have neither an error nor entries.
        let stale = world.broker.inject(Fault::on(describe).times(2).error(ErrorCode::None));
        let rows = root.fill(path, fields).await.rows();
        assert!(rows.iter().any(|row| row.contains("late")), "{path}: {rows:?}");
        assert_eq!(stale.hits(), 2, "{path}");
    }
}

#[tokio::test]
async fn open_session_of_a_deleted_user_changes_nothing() {
    let (world, mut browser) = secured(|_| {}).await;
    let mut root = world.console(|config| config.identity = Identity::Shared);
    let user = |mechanism| [("user", "eve"), ("mechanism", mechanism), ("password", "p"), ("repeated", "p")];
    root.fill("/users/set", &user("SCRAM-SHA-256")).await;
    root.fill("/users/set", &user("SCRAM-SHA-512")).await.shows(200, "SCRAM-SHA-256 is unchanged");
    browser.fill("/login", &user("SCRAM-SHA-512")).await;
    let form = browser.get("/users/set").await;
    form.shows(200, "Set a password");
    root.fill("/users/delete?user=eve&mechanism=SCRAM-SHA-512", &[]).await.shows(200, "Deleted");
    browser.submit(&form, &user("SCRAM-SHA-512")).await.shows(200, "Log in");
}

#[tokio::test]
async fn denial_that_matches_nothing_needs_a_confirmation() {
    let (world, _) = secured(|_| {}).await;
    let mut root = world.console(|config| config.identity = Identity::Shared);
    let fixed = [("permission", "DENY"), ("type", "TOPIC"), ("pattern", "LITERAL"), ("operation", "READ")];
    for (principal, resource, host, warning) in [
        ("user:eve", "t", "*", "matches no user"),
        ("User:eve", "t*", "*", "is no wildcard"),
        ("User:eve", "*", "localhost", "write an IP address"),
        ("User:eve", "*", "::1", "write 0:0:0:0:0:0:0:1"),
    ] {
        let fields =
            [&fixed[..], &[("principal", principal), ("resource", resource), ("host", host)]].concat();
        let review = root.fill("/acls/add", &fields).await;
        root.submit(review.shows(200, warning), &[]).await.shows(200, "Added 1 ACL.");
    }
}
