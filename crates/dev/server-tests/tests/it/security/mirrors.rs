//! A mirror's logins to its source, and the allow-lists that they obey.

use ottla_poll::until_async;

use super::*;
use crate::mirror::Site;

/// A source with the listener SECURE, and a destination that mirrors its topic.
struct Mirrored {
    source: Secured,
    sites: [Site; 2],
    end: i64,
    _destination: TestNode,
}

impl Mirrored {
    async fn start(source: Secured, kafka_opts: &str, extra: &str) -> Self {
        let environment =
            Environment { system_properties: SystemProperties::parse(kafka_opts), ..Default::default() };
        let destination = TestNode::start_in(environment, extra).await;
        let sites = [&source.node, &destination].map(|node| Site::of(&node.running));
        sites[0].create(&[]).await.unwrap();
        sites[1].create_mirror(&sites[0], &[("bootstrap.servers", &source.address().to_string())]).await;
        sites[1].create_mirrored().await;
        Self { source, sites, end: 0, _destination: destination }
    }

    async fn configure(&self, properties: &str) -> &Site {
        let configs: Vec<_> = properties.lines().filter_map(|line| line.split_once('=')).collect();
        self.sites[1].configure_mirror(&configs).await.unwrap();
        &self.sites[1]
    }

    /// Waits until the mirror has logged in as `principal`, and has copied a new record.
    async fn assert_copies_as(&mut self, properties: &str, principal: &str) {
        self.configure(properties).await;
        let last = || self.source.principals.0.lock().unwrap().clone();
        until_async(async || last().filter(|(name, _)| name == principal)).await;
        self.sites[0].write("a").await;
        self.end += 1;
        self.sites[1].await_end(self.end).await;
    }
}

#[tokio::test]
async fn mirror_logs_in_with_a_password_from_the_providers_of_the_node_and_logs_no_secret() {
    let (log, dir) = (Log::capture(), TempDir::new().unwrap());
    let (allowed, other) = (dir.path().join("allowed"), dir.path().join("other"));
    for dir in [&allowed, &other] {
        fs::create_dir(dir).unwrap();
        fs::write(dir.join("bob"), "bob-secret").unwrap();
    }
    let providers = format!(
        "config.providers=dir\nconfig.providers.dir.param.allowed.paths={}\n\
         config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n",
        allowed.display()
    );
    let source = Secured::start("SASL_PLAINTEXT", &sasl_configs()).await;
    let mut mirrored = Mirrored::start(source, "", &providers).await;
    let wrong = "security.protocol=SASL_PLAINTEXT\n".to_owned() + &login("PLAIN", "alice", "wrong-secret");
    let report = mirrored.configure(&wrong).await.await_error("nvalid username or password").await;
    assert!(!report.is_failed);
    mirrored.assert_copies_as(&login("PLAIN", "alice", "alice-secret"), "User:alice").await;
    mirrored.assert_copies_as(&login("SCRAM-SHA-256", "carol", "carol-secret"), "User:carol").await;

    let reference = |dir: &PathBuf| login("PLAIN", "bob", &format!("${{dir:{}:bob}}", dir.display()));
    mirrored.configure(&reference(&other)).await.await_error("is not within allowed.paths").await;
    mirrored.assert_copies_as(&reference(&allowed), "User:bob").await;
    assert_eq!(log.count("-secret"), 0, "{}", log.text());
}

#[tokio::test]
async fn mirror_logs_in_with_a_client_certificate() {
    let authority = Authority::new();
    let extra = format!("{}{}ssl.client.auth=required\n", authority.identity("node"), authority.trust());
    let mut mirrored = Mirrored::start(Secured::start("SSL", &extra).await, "", "").await;
    let configs = format!("security.protocol=SSL\n{}{}", authority.identity("alice"), authority.trust());
    mirrored.assert_copies_as(&configs, "User:CN=alice").await;
}

#[tokio::test]
async fn mirror_sends_a_token_file_only_if_the_node_allows_its_url() {
    let token = NamedTempFile::new().unwrap();
    // An unsigned JWT of dave that expires in 2100.
    fs::write(&token, "eyJhbGciOiJub25lIn0.eyJzdWIiOiJkYXZlIiwiZXhwIjo0MTAyNDQ0ODAwfQ.").unwrap();
    let url = format!("file:{}", token.path().display());
    let extra = format!(
        "sasl.enabled.mechanisms=OAUTHBEARER\nlistener.name.secure.oauthbearer.sasl.jaas.config={OAUTH_MODULE};\n"
    );
    let configs = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.method=oidc\n\
         sasl.oauthbearer.token.endpoint.url={url}"
    );
    let start = async |kafka_opts: &str| {
        Mirrored::start(Secured::start("SASL_PLAINTEXT", &extra).await, kafka_opts, "").await
    };
    start("").await.configure(&configs).await.await_error("oauthbearer.allowed.urls").await;

    let mut mirrored = start(&format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}")).await;
    mirrored.assert_copies_as(&configs, "User:dave").await;
    // A token of another format reaches the source too, which in this case accepts only JWTs.
    fs::write(&token, "b3BhcXVl").unwrap();
    mirrored.configure("sasl.login.retry.backoff.ms=50").await.await_error("invalid_token").await;
}
