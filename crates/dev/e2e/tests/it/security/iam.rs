//! Amazon MSK's IAM login, against Apache Kafka with `IamValidator.java`. Every process gets [`Aws::environment`], so
//! none queries a cloud's metadata address.

use std::fs;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ottla_client::ClientConfig;
use ottla_client::blocking::Admin;
use ottla_e2e::cluster::{Cluster, Shape, eventually_within};
use ottla_e2e::node::Roles::Combined;
use ottla_e2e::node::{Implementation, Node};
use ottla_e2e::security::identity_provider::MODULE;
use ottla_e2e::security::{Configs, Protocol, Security, configs, listener_properties, properties};
use ottla_e2e::{artifacts, process};
use serde_json::json;

use super::TIMEOUT;
use super::requests::produce;
use super::site::{
    OTHER_CLUSTER_ID, add_plugins, administer, await_log, await_output, command, fails, finish, says, shape,
};

const OWN_KEYS: [(&str, &str); 3] = [
    ("sasl.aws.access.key.id", "OWN"),
    ("sasl.aws.secret.access.key", "OWN-secret"),
    ("sasl.aws.session.token", "OWN/session+="),
];

/// The credentials endpoints of an instance and of a container. Their keys are `INSTANCE<n>` and `CONTAINER<n>`.
struct Aws {
    address: SocketAddr,
    generation: Arc<AtomicU32>,
}

impl Aws {
    fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let aws = Self { address: listener.local_addr()?, generation: Arc::default() };
        let generation = Arc::clone(&aws.generation);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // The client reports a request that failed.
                let _ = Self::serve(stream, generation.load(Ordering::Relaxed));
            }
        });
        Ok(aws)
    }

    fn serve(mut stream: TcpStream, generation: u32) -> std::io::Result<()> {
        let head: String =
            BufReader::new(&stream).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
        // Keys that expire so soon are not cached.
        let expiry = (jiff::Timestamp::now() + Duration::from_secs(120)).to_string();
        let keys = |role| {
            let id = format!("{role}{generation}");
            let (secret, session) = (format!("{id}-secret"), format!("{id}/session+="));
            json!({"AccessKeyId": id, "SecretAccessKey": secret, "Token": session, "Expiration": expiry})
                .to_string()
        };
        let body = match head.split(' ').nth(1).and_then(|path| path.rsplit('/').next()) {
            Some("container") => keys("CONTAINER"),
            Some("role") => keys("INSTANCE"),
            _ => "role".to_owned(),
        };
        write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len())
    }

    /// Returns variables that hide those of this machine, and select the instance's role.
    fn environment(&self) -> Configs {
        let inherited = std::env::vars().filter(|(name, _)| name.starts_with("AWS_"));
        let own = configs([
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &format!("http://{}/", self.address)),
            ("NO_PROXY", "127.0.0.1"),
            ("OTTLA_LOG", "debug"),
        ]);
        inherited.map(|(name, _)| (name, String::new())).chain(own).collect()
    }
}

struct Site<'a> {
    aws: Aws,
    source: &'a Node,
    destination: &'a Node,
}

pub fn run() -> Result<()> {
    let (aws, outsider) = (Aws::start()?, TcpListener::bind("127.0.0.1:0")?);
    let source = start_source(outsider.local_addr()?)?;
    let allowed = format!(r"mirror.aws.allowed.hosts=\\Q{}\\E", source.node(1).address().ip());
    let mut destination =
        Cluster::formatted(&Shape { cluster_id: OTHER_CLUSTER_ID, ..shape(&[Combined], None, &allowed) })?;
    let node = destination.node_mut(1);
    fs::write(node.home().join("pod-token"), "pod-secret")?;
    node.launcher.environment = aws.environment();
    node.launcher.environment.extend(configs([
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &format!("http://{}/container", aws.address)),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "pod-token"),
    ]));
    destination.launch(&[1])?;

    let site = Site { aws, source: source.node(1), destination: destination.node(1) };
    for key in ["OWN", "INSTANCE0", "INSTANCE1", "CONTAINER0", "CONTAINER1"] {
        site.set_principal(key, key)?;
    }
    administer(site.source, "topics create orders")?;
    site.check_clients()?;
    site.check_allow_list(&outsider)?;
    site.check_rotation()?;
    site.create_mirror("own", site.source.listener("IAM")?, &OWN_KEYS)?;
    for words in ["configs describe broker default", "mirrors describe own --output json", "cluster events"] {
        has_no_secret(&administer(site.destination, words)?)?;
    }
    has_no_secret(&site.destination.logged())
}

/// Starts Apache Kafka. The metadata of its listener `DETOUR` refers clients to `outsider`.
fn start_source(outsider: SocketAddr) -> Result<Cluster> {
    let listeners = vec![("IAM", Protocol::SaslSsl), ("DETOUR", Protocol::SaslSsl)];
    let own = configs([
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        (
            "oauthbearer.sasl.jaas.config",
            &format!("{MODULE} required unsecuredLoginStringClaim_sub=\"unused\";"),
        ),
        ("oauthbearer.sasl.server.callback.handler.class", "IamValidator"),
        ("oauthbearer.connections.max.reauth.ms", "4000"),
    ]);
    let extra: String = listeners.iter().map(|(name, _)| listener_properties(name, &own)).collect();
    let security = Security { listeners, has_authorizer: false, ..Security::new(Protocol::Plaintext)? };
    let mut cluster = Cluster::formatted(&shape(&[Combined], Some(security), &extra))?;
    let mut advertised = cluster.node(1).installation()?.listeners.clone();
    advertised.insert("DETOUR", outsider);
    let advertised = Vec::from_iter(advertised.iter().map(|(name, address)| format!("{name}://{address}")));
    cluster.configure(1, &format!("advertised.listeners={}", advertised.join(",")))?;
    add_plugins(cluster.node_mut(1), &artifacts::security_classes()?)?;
    cluster.launch_as(&[1], Implementation::Apache)?;
    Ok(cluster)
}

fn has_no_secret(text: &str) -> Result<()> {
    // The last one is the start of every token.
    let secrets = ["-secret", "/session+", "X-Amz-Signature", "aHR0cHM6Ly9rYWZr"];
    let line = text.lines().find(|line| secrets.iter().any(|secret| line.contains(secret)));
    ensure!(line.is_none(), "a secret is shown: {line:?}");
    Ok(())
}

impl Site<'_> {
    fn set_principal(&self, key: &str, principal: &str) -> Result<()> {
        let next = self.source.home().join("next");
        Ok(fs::write(&next, principal).and_then(|()| fs::rename(next, self.source.home().join(key)))?)
    }

    fn client_configs(&self, address: SocketAddr, more: &[(&str, &str)]) -> Result<Configs> {
        let mut all = configs([
            ("bootstrap.servers", &address.to_string()),
            ("security.protocol", "SASL_SSL"),
            (
                "ssl.ca.location",
                &self.source.installation()?.security.authority.certificate().display().to_string(),
            ),
            ("sasl.mechanism", "AWS_MSK_IAM"),
            ("sasl.jaas.config", "software.amazon.msk.auth.iam.IAMLoginModule required;"),
            ("sasl.client.callback.handler.class", "software.amazon.msk.auth.iam.IAMClientCallbackHandler"),
            ("sasl.aws.region", "eu-west-1"),
        ]);
        all.extend(more.iter().flat_map(|pair| configs([*pair])));
        Ok(all)
    }

    fn file(&self, address: SocketAddr, more: &[(&str, &str)]) -> Result<PathBuf> {
        let (mut file, path) = tempfile::NamedTempFile::new_in(self.source.home())?.keep()?;
        file.write_all(properties(&self.client_configs(address, more)?).as_bytes())?;
        Ok(path)
    }

    fn command(&self, words: &str, more: &[(&str, &str)]) -> Result<Command> {
        let mut command = command(words)?;
        command.arg("-c").arg(self.file(self.source.listener("IAM")?, more)?).envs(self.aws.environment());
        Ok(command)
    }

    fn create_mirror(&self, name: &str, address: SocketAddr, more: &[(&str, &str)]) -> Result<String> {
        let file = self.file(address, more)?;
        administer(self.destination, &format!("mirrors create {name} --mirror-config {}", file.display()))
    }

    fn check_clients(&self) -> Result<()> {
        let (config, _) =
            ClientConfig::load(self.client_configs(self.source.listener("IAM")?, &OWN_KEYS)?, &[])?;
        ensure!(Admin::new(&config)?.metadata()?.topic("orders").is_some());
        fails(
            finish(self.command("topics list -X sasl.aws.secret.access.key=wrong", &OWN_KEYS)?),
            "(check sasl.aws.access.key.id, its policy, and the region eu-west-1)",
        )?;
        fails(finish(self.command("topics list -X security.protocol=SSL", &OWN_KEYS)?), "needs SASL_SSL")?;
        let mut excluded = self.command("topics list", &[])?;
        excluded.env("AWS_EC2_METADATA_DISABLED", "true");
        fails(finish(excluded), "AWS_EC2_METADATA_DISABLED excludes")?;

        (0..2).try_for_each(|n| fs::write(self.source.home().join(format!("throttle-{n}")), ""))?;
        let began = Instant::now();
        let listed = finish(self.command("topics list", &[])?)?;
        ensure!(began.elapsed() >= Duration::from_secs(3), "the logins did not pause for 1 s and 2 s");
        says(&listed, "orders").and(has_no_secret(&listed))
    }

    fn check_allow_list(&self, outsider: &TcpListener) -> Result<()> {
        for address in [outsider.local_addr()?, self.source.listener("DETOUR")?] {
            fails(self.create_mirror("outside", address, &[]), "mirror.aws.allowed.hosts")?;
        }
        outsider.set_nonblocking(true)?;
        let is_unvisited = outsider.accept().is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        ensure!(is_unvisited, "a mirror has connected to a host outside the allow-list");
        Ok(())
    }

    /// A mirror and a consumer continue through a failed re-authentication, and after their first keys have ended.
    fn check_rotation(&self) -> Result<()> {
        says(
            &self.create_mirror("msk", self.source.listener("IAM")?, &[])?,
            "IAM policies are not Kafka ACLs",
        )?;
        administer(self.destination, "mirrors start msk orders")?;
        let output = self.source.home().join("consumer.log");
        let mut consumer = process::spawn_logged(self.command("consume orders -n 3", &[])?, &output)?;
        let send = |value: &str| {
            ensure!(produce(&mut self.source.connect(TIMEOUT)?, "orders", value.as_bytes())?.0 == 0);
            await_output(self.destination, "consume orders --until-end", value)?;
            eventually_within(TIMEOUT, || says(&fs::read_to_string(&output)?, value))
        };
        send("first-record")?;
        self.aws.generation.store(1, Ordering::Relaxed);
        for role in ["INSTANCE", "CONTAINER"] {
            self.set_principal(&format!("{role}0"), "another-session")?;
            await_log(self.source, &format!("IAM login with {role}0 as another-session"))?;
            await_log(self.source, &format!("IAM login with {role}1"))?;
        }
        send("second-record")?;
        ["INSTANCE0", "CONTAINER0"]
            .iter()
            .try_for_each(|key| fs::remove_file(self.source.home().join(key)))?;
        send("third-record")?;
        ensure!(
            process::wait(&mut consumer, TIMEOUT)?.is_some_and(|it| it.success()),
            "the consumer has failed"
        );
        let logged = fs::read_to_string(&output)?;
        says(&logged, "Cannot change principals").and(has_no_secret(&logged))
    }
}
