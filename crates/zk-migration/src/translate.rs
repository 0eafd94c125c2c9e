//! Translates znodes to a metadata image. Performs no I/O, and uses no clock or randomness.

mod configs;
mod security;
mod topics;

use aws_lc_rs::digest;
use ottla_auth::Secret;
use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};
use ottla_metadata::{MetadataDelta, MetadataImage, Provenance};
use ottla_model::Uuid;
use ottla_protocol::records::metadata::{FeatureLevelRecord, MetadataRecord, ProducerIdsRecord};
use ottla_zk_client::Znodes;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::{Error, Findings};

/// 3.9-IV0, the level of the last release with ZooKeeper mode. It enables no feature that the cluster did not have.
const MIGRATED_VERSION: MetadataVersion = MetadataVersion(21);

/// A cluster's state in ZooKeeper, as KRaft metadata.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub id: String,
    /// The last change of any of the znodes.
    pub zxid: i64,
    /// Incomplete if there are obstacles.
    pub image: MetadataImage,
    pub findings: Findings,
}

/// Translates the result of [`read_znodes`](crate::read_znodes). `secrets` are the candidates for each broker's
/// `password.encoder.secret`. Every znode that cannot be translated becomes an obstacle.
pub fn translate(znodes: &Znodes, secrets: &[Secret]) -> Result<Cluster, Error> {
    #[derive(Deserialize)]
    struct ClusterId {
        id: String,
    }
    if !znodes.contains_key("/cluster/id") {
        return Err(Error::NoCluster);
    }
    let delta = MetadataDelta::new(&MetadataImage::default());
    let mut translator =
        Translator { znodes, cluster_id: String::new(), delta, findings: Findings::default() };
    let Some(ClusterId { id }) = translator.json("/cluster/id") else {
        return Err(Error::Obstacles(translator.findings.obstacles));
    };
    translator.cluster_id = id;
    translator.check_at_rest();
    translator
        .add("/", FeatureLevelRecord { name: METADATA_VERSION.into(), feature_level: MIGRATED_VERSION.0 });
    translator.topics();
    translator.broker_configs(secrets);
    translator.users_and_quotas();
    translator.acls();
    translator.tokens();
    translator.producer_ids();
    // A deletion shows in the pzxid of the parent.
    let zxid = znodes.values().map(|znode| znode.stat.mzxid.max(znode.stat.pzxid)).fold(0, i64::max);
    let Translator { cluster_id: id, delta, findings, .. } = translator;
    Ok(Cluster { id, zxid, image: delta.apply(Provenance::NONE), findings })
}

struct Translator<'a> {
    znodes: &'a Znodes,
    cluster_id: String,
    delta: MetadataDelta,
    findings: Findings,
}

impl<'a> Translator<'a> {
    fn check_at_rest(&mut self) {
        let running: Vec<&str> = self.children("/brokers/ids").map(|(id, _)| id).collect();
        if !running.is_empty() {
            let brokers = running.join(", ");
            let why = format!(
                "these brokers are running: {brokers}. Stop all brokers; a killed one stays registered until its \
                 session expires"
            );
            self.block("/brokers/ids", why);
        }
        for (path, why) in [
            ("/controller", "a controller is active. Stop all brokers and KRaft controllers"),
            ("/migration", "Apache Kafka's own migration to KRaft has begun. Finish or revert it first"),
            ("/admin/reassign_partitions", topics::REASSIGNING),
        ] {
            // `zookeeper-security-migration.sh` creates the znodes that it secures, without data.
            let has_data = self.znodes.get(path).is_some_and(|znode| !znode.data.is_empty());
            if has_data && (path != "/controller" || running.is_empty()) {
                self.block(path, why);
            }
        }
    }

    fn producer_ids(&mut self) {
        #[derive(Deserialize)]
        struct Block {
            block_end: String,
        }
        const PATH: &str = "/latest_producer_id_block";
        let Some(Block { block_end }) = self.optional_json(PATH) else { return };
        match block_end.parse::<i64>().ok().and_then(|end| end.checked_add(1)) {
            Some(next_producer_id) => {
                self.add(PATH, ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id });
            }
            None => self.block(PATH, "block_end is not a producer id"),
        }
    }

    /// Returns the znodes below `parent`, each with its path relative to `parent` and its full path.
    fn descendants(&self, parent: &str) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        let prefix = format!("{parent}/");
        let below = self.znodes.range(prefix.clone()..);
        below.map_while(move |(path, _)| Some((path.strip_prefix(&prefix)?, path.as_str())))
    }

    /// Returns the name and the path of each child of `parent`.
    fn children(&self, parent: &str) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        self.descendants(parent).filter(|(name, _)| !name.contains('/'))
    }

    /// Parses the data of an existing znode, or records an obstacle.
    fn json<T: DeserializeOwned>(&mut self, path: &str) -> Option<T> {
        // The parser's own message may quote a credential.
        let why = |error: serde_json::Error| {
            format!(
                "the data is not the JSON that Kafka writes (line {}, column {})",
                error.line(),
                error.column()
            )
        };
        serde_json::from_slice(&self.znodes[path].data).map_err(|error| self.block(path, why(error))).ok()
    }

    /// Like [`Self::json`], for a znode that may be missing or empty.
    fn optional_json<T: DeserializeOwned>(&mut self, path: &str) -> Option<T> {
        self.znodes.get(path).filter(|znode| !znode.data.is_empty())?;
        self.json(path)
    }

    /// Decodes a name that Kafka has percent-encoded, or records an obstacle.
    fn decoded(&mut self, path: &str, name: &str) -> Option<String> {
        let name = name.replace('+', " ");
        let decoded = percent_encoding::percent_decode_str(&name).decode_utf8();
        decoded.map(String::from).map_err(|_| self.block(path, "a name is not percent-encoded UTF-8")).ok()
    }

    /// Returns an id for an object that has none in ZooKeeper. Every node derives the same id from the same `key`.
    fn derived_id(&self, key: &[&str]) -> Uuid {
        let input = format!("{}\0{}", self.cluster_id, key.join("\0"));
        let mut hash = digest::digest(&digest::SHA256, input.as_bytes());
        loop {
            if let Some(id) = hash.as_ref().first_chunk().copied().and_then(Uuid::from_random) {
                return id;
            }
            hash = digest::digest(&digest::SHA256, hash.as_ref());
        }
    }

    fn add(&mut self, path: &str, record: impl Into<MetadataRecord>) {
        if let Err(error) = self.delta.replay(&record.into()) {
            self.block(path, error.to_string());
        }
    }

    fn block(&mut self, path: &str, why: impl AsRef<str>) {
        self.findings.obstacles.push(message(path, why.as_ref()));
    }

    fn warn(&mut self, path: &str, what: impl AsRef<str>) {
        self.findings.warnings.push(message(path, what.as_ref()));
    }
}

/// Returns a single line, whatever the znode contained.
fn message(path: &str, text: &str) -> String {
    format!("znode {path}: {text}").replace(char::is_control, "\u{fffd}")
}
