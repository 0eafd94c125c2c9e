//! `meta.properties`: which cluster, node and directory this is.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_model::{NodeId, Uuid, properties};

use super::{CheckpointError, malformed};

/// The version of a directory with an open journal. Programs that cannot replay it reject a version that is not a
/// number, and Apache Kafka's error quotes it.
const JOURNAL_MARK: &str = "ottla-journal-start-and-stop-ottla-first";
/// The key that holds the version while the mark replaces it.
const FORMER_VERSION: &str = "ottla.former.version";
/// The start of the line with the number of the journal's files. It uses that key, whose last value counts, so that
/// every release removes it together with the mark.
const JOURNAL_FILES: &str = "ottla.former.version=journal-files-";

/// What `meta.properties` says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetaProperties {
    pub cluster_id: String,
    pub node_id: NodeId,
    /// Absent in directories formatted before directory ids existed. The node writes one at startup.
    pub directory_id: Option<Uuid>,
}

impl MetaProperties {
    pub fn parse(text: &str) -> Result<Self, CheckpointError> {
        let properties =
            properties::parse(text).or_else(|error| malformed(error.line, "invalid \\u escape"))?;
        let properties: BTreeMap<_, _> =
            properties.into_iter().map(|property| (property.name, property.value)).collect();
        let version: i32 = version_of(text).parse().or_else(|_| malformed(0, "version is not a number"))?;
        let node_key = match version {
            0 => "broker.id",
            1 => "node.id",
            _ => return malformed(0, "unknown version"),
        };
        let Some(cluster_id) = properties.get("cluster.id").cloned() else {
            return malformed(0, "cluster.id is missing");
        };
        let Some(Ok(node_id)) = properties.get(node_key).map(|id| id.trim().parse()) else {
            return malformed(0, "the node id is missing or not a number");
        };
        let directory_id = match properties.get("directory.id").map(|id| id.trim().parse::<Uuid>()) {
            None => None,
            Some(Ok(id)) if !id.is_reserved() => Some(id),
            Some(_) => return malformed(0, "directory.id is malformed or a reserved id"),
        };
        Ok(Self { cluster_id, node_id: NodeId(node_id), directory_id })
    }

    /// Returns whether `text` has version 0, which a broker in ZooKeeper mode writes.
    pub fn is_of_zookeeper_mode(text: &str) -> bool {
        version_of(text) == "0"
    }

    /// Returns whether `text` is that of a directory whose journal is open, or was open at a crash.
    pub fn has_journal_mark(text: &str) -> bool {
        value_of(text, "version").is_some_and(|version| version == JOURNAL_MARK)
    }

    /// Returns how many files the journal has at least, unless an earlier release has set the mark.
    pub(crate) fn journal_files(text: &str) -> Option<usize> {
        text.lines().find_map(|line| line.strip_prefix(JOURNAL_FILES)?.parse().ok())
    }

    /// Returns the positions of the digits of that number in a file.
    pub(crate) fn journal_files_at(bytes: &[u8]) -> Option<Range<usize>> {
        let key = JOURNAL_FILES.as_bytes();
        let start = bytes.windows(key.len()).position(|it| it == key)? + key.len();
        Some(start..start + bytes[start..].iter().take_while(|it| it.is_ascii_digit()).count())
    }

    pub(crate) fn with_journal_mark(text: &str, files: Option<usize>) -> String {
        let files = files.map(|count| format!("{JOURNAL_FILES}{count}\n")).unwrap_or_default();
        replace_version(
            text,
            &format!("version={JOURNAL_MARK}\n{files}{FORMER_VERSION}={}\n", version_of(text)),
        )
    }

    pub(crate) fn without_journal_mark(text: &str) -> String {
        replace_version(text, &format!("version={}\n", version_of(text)))
    }

    /// The text of version 1.
    pub fn format(&self) -> String {
        let mut text = format!("node.id={}\n", self.node_id);
        if let Some(directory_id) = self.directory_id {
            text.push_str(&format!("directory.id={directory_id}\n"));
        }
        text.push_str("version=1\ncluster.id=");
        for c in self.cluster_id.chars() {
            match c {
                ':' | '=' | '#' | '!' | '\\' | ' ' => text.extend(['\\', c]),
                _ if c.is_ascii_control() => text.push_str(&format!("\\u{:04X}", u32::from(c))),
                _ => text.push(c),
            }
        }
        text.push('\n');
        text
    }
}

fn value_of(text: &str, key: &str) -> Option<String> {
    let properties = properties::parse(text).ok()?;
    properties.iter().rfind(|property| property.name == key).map(|it| it.value.trim().to_owned())
}

/// Returns the version that `text` has without the journal's mark.
fn version_of(text: &str) -> String {
    match value_of(text, "version") {
        Some(version) if version == JOURNAL_MARK => value_of(text, FORMER_VERSION).unwrap_or(version),
        version => version.unwrap_or_else(|| "0".to_owned()),
    }
}

/// Replaces the lines with the version and the former version. All others stay as they are.
fn replace_version(text: &str, replacement: &str) -> String {
    let is_version =
        |line: &&str| ["version", FORMER_VERSION].iter().any(|key| value_of(line, key).is_some());
    let mut lines: Vec<_> = text.split_inclusive('\n').collect();
    let at = lines.iter().position(is_version).unwrap_or(0);
    lines.retain(|line| !is_version(line));
    lines.insert(at, replacement);
    lines.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journal_mark_keeps_the_former_version_and_all_other_lines() {
        for text in [
            "#comment\nnode.id=1\nversion=1\nother=x\ncluster.id=c",
            "version=0\nbroker.id=1\ncluster.id=c\n",
        ] {
            let marked = MetaProperties::with_journal_mark(text, Some(2));
            assert_eq!(MetaProperties::journal_files(&marked), Some(2));
            assert!(MetaProperties::has_journal_mark(&marked) && !MetaProperties::has_journal_mark(text));
            assert_eq!(MetaProperties::parse(&marked).unwrap(), MetaProperties::parse(text).unwrap());
            assert_eq!(MetaProperties::is_of_zookeeper_mode(&marked), text.contains("broker.id"));
            assert_eq!(MetaProperties::with_journal_mark(&marked, Some(2)), marked);
            assert_eq!(MetaProperties::without_journal_mark(&marked), text);
        }
    }

    #[test]
    fn what_java_writes_is_read() {
        let text = "#\n#Sun Nov 22 16:21:43 UTC 2026\nnode.id=1\ndirectory.id=E6m2QIEaSViH7i7ZGvEnuw\nversion=1\ncluster.id=Golden\\:Cluster\n";
        let meta = MetaProperties::parse(text).unwrap();
        assert_eq!((meta.cluster_id.as_str(), meta.node_id), ("Golden:Cluster", NodeId(1)));
        assert_eq!(MetaProperties::parse(&meta.format()), Ok(meta));
        MetaProperties::parse("version=1\nnode.id=1\n").unwrap_err();
        MetaProperties::parse("version=2\nnode.id=1\ncluster.id=x\n").unwrap_err();
        MetaProperties::parse("version=1\nnode.id=1\ncluster.id=x\ndirectory.id=AAAAAAAAAAAAAAAAAAAAAA\n")
            .unwrap_err();
        assert_eq!(MetaProperties::parse("broker.id: 7\ncluster.id x\n").unwrap().node_id, NodeId(7));
    }
}
