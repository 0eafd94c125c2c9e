//! The keys of a backup's objects, which all start with `<prefix>_backup/<cluster id>/`.

use std::collections::BTreeMap;

use ottla_model::{NodeId, Uuid};

/// No topic's folder has this name, because those end with a topic id.
const ROOT: &str = "_backup/";

/// The keys of one cluster's backup.
#[derive(Clone, Debug)]
pub struct BackupKeys(String);

/// The successive objects that describe one thing. The one with the highest [`Version`] is current.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Series {
    /// Versioned by the metadata offset.
    Image,
    /// The log start offsets that one broker knows. Versioned by its broker epoch and a counter.
    LogStarts(NodeId),
    /// One partition of `__consumer_offsets`, by topic id and index. Versioned by leader epoch and high watermark.
    GroupOffsets(Uuid, i32),
    /// The schema registry's topic, by its id. Versioned by leader epoch and high watermark.
    Schemas(Uuid),
}

/// Two numbers that are not negative. Their keys sort as they do.
#[derive(Clone, Copy, Debug)]
pub struct Version(pub i64, pub i64);

/// The keys of the current objects of one cluster's backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    pub heartbeats: BTreeMap<NodeId, String>,
    pub newest: BTreeMap<Series, String>,
}

impl BackupKeys {
    /// Returns the keys below the store's `prefix`.
    pub fn new(prefix: &str, cluster_id: &str) -> Self {
        Self(format!("{}{}/", Self::root(prefix), escape(cluster_id)))
    }

    /// Returns the start of the keys of all backups.
    pub fn root(prefix: &str) -> String {
        format!("{prefix}{ROOT}")
    }

    pub fn heartbeat(&self, broker: NodeId) -> String {
        format!("{}{broker}", self.heartbeats())
    }

    /// Returns the start of the keys of all heartbeats.
    pub fn heartbeats(&self) -> String {
        format!("{}heartbeats/", self.0)
    }

    /// Returns the start of the keys of a series.
    pub fn folder(&self, series: Series) -> String {
        match series {
            Series::Image => format!("{}image/", self.0),
            Series::LogStarts(broker) => format!("{}log-starts/{broker}/", self.0),
            Series::GroupOffsets(topic_id, index) => format!("{}group-offsets/{topic_id}/{index}/", self.0),
            Series::Schemas(topic_id) => format!("{}schemas/{topic_id}/", self.0),
        }
    }

    pub fn key(&self, series: Series, Version(major, minor): Version) -> String {
        format!("{}{:020}-{:020}", self.folder(series), major.max(0), minor.max(0))
    }

    /// Returns whether the last part of `key` is a version.
    pub fn is_versioned(key: &str) -> bool {
        Self::version(key).is_some()
    }

    pub fn version(key: &str) -> Option<Version> {
        let is_number = |text: &&str| text.len() == 20 && text.bytes().all(|byte| byte.is_ascii_digit());
        let number = |text: &str| Some(text).filter(is_number)?.parse().ok();
        let (major, minor) = key.rsplit('/').next()?.split_once('-')?;
        Some(Version(number(major)?, number(minor)?))
    }

    /// Returns the start of all keys of this backup.
    pub fn prefix(&self) -> &str {
        &self.0
    }
}

impl Listing {
    /// Groups keys by cluster id. Keys of an unknown form are skipped, because a later version may have written them.
    pub fn by_cluster<'a>(prefix: &str, keys: impl IntoIterator<Item = &'a str>) -> BTreeMap<String, Self> {
        let (root, mut clusters) = (BackupKeys::root(prefix), BTreeMap::<String, Self>::new());
        for key in keys {
            if let Some((cluster, path)) = key.strip_prefix(&root).and_then(|rest| rest.split_once('/'))
                && let Some(cluster) = unescape(cluster)
            {
                clusters.entry(cluster).or_default().add(path, key);
            }
        }
        clusters
    }

    fn add(&mut self, path: &str, key: &str) -> Option<()> {
        let series = match path.split('/').collect::<Vec<_>>()[..] {
            ["heartbeats", broker] => {
                self.heartbeats.insert(NodeId(broker.parse().ok()?), key.to_owned());
                return Some(());
            }
            _ if !BackupKeys::is_versioned(path) => return None,
            ["image", _] => Series::Image,
            ["log-starts", broker, _] => Series::LogStarts(NodeId(broker.parse().ok()?)),
            ["group-offsets", id, index, _] => Series::GroupOffsets(id.parse().ok()?, index.parse().ok()?),
            ["schemas", id, _] => Series::Schemas(id.parse().ok()?),
            _ => return None,
        };
        let newest = self.newest.entry(series).or_default();
        if key > newest.as_str() {
            key.clone_into(newest);
        }
        Some(())
    }
}

/// Returns a cluster id as one part of a key. An id may be any text, although nearly all are base64.
pub(crate) fn escape(id: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"-_".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("={byte:02X}"),
    };
    id.bytes().map(escape).collect()
}

fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_of_a_later_epoch_wins_over_one_with_a_higher_offset() {
        let (keys, series) =
            (BackupKeys::new("p/", "a/b \"ü\""), Series::GroupOffsets(Uuid::from_u128(500), 3));
        let [newer, stale] = [Version(10, 5), Version(9, 700)].map(|version| keys.key(series, version));
        let (beat, copy, unknown) =
            (keys.heartbeat(NodeId(2)), format!("{newer}.bak"), keys.0.clone() + "future/1");
        let clusters =
            Listing::by_cluster("p/", [&newer, &stale, &beat, &copy, &unknown].map(String::as_str));
        let expected = Listing { heartbeats: [(NodeId(2), beat)].into(), newest: [(series, newer)].into() };
        assert_eq!(clusters, BTreeMap::from([("a/b \"ü\"".to_owned(), expected)]));
    }

    #[test]
    fn usual_cluster_id_appears_unchanged_in_the_key() {
        let key = BackupKeys::new("", "6XNTQ4fEQA-DabDiSpW_Rw").key(Series::Image, Version(42, 0));
        assert_eq!(key, "_backup/6XNTQ4fEQA-DabDiSpW_Rw/image/00000000000000000042-00000000000000000000");
    }
}
