//! The notes about mirrors: one for each cause that `ottla mirrors describe` names.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::{Client, Target};
use ottla_mirroring::status::{Finding, Items, LATE_WRITES, OFFSETS_PENDING_PREFIX};
use ottla_model::NodeId;
use ottla_protocol::api::mirrors::{MirrorDescription, MirrorTopic};

use crate::mirror_topics::{MirrorState, call, everything};

/// The most characters of a detail. It may quote the source.
const DETAIL_CHARS_MAX: usize = 200;

/// The text that follows the mirror's name in a note, and an optional example.
type Cause = (String, Option<String>);

/// Returns a line for each cause that one of `brokers` reports for a mirror.
pub async fn notes(client: &Client, brokers: &[NodeId], timeout: Duration) -> Vec<String> {
    let describe = |id: &NodeId| {
        client.within(timeout, "describing mirrors", call(client, Target::Node(*id), everything()))
    };
    let mut causes = BTreeMap::<(String, String), Option<String>>::new();
    for response in join_all(brokers.iter().map(describe)).await.into_iter().flatten() {
        for mirror in &response.mirrors {
            let topics = response.topics.iter().filter(|topic| topic.mirror.as_ref() == Some(&mirror.name));
            for (cause, detail) in of_status(mirror).chain(topics.flat_map(of_partitions)) {
                causes.entry((mirror.name.to_string(), cause)).or_insert(detail);
            }
        }
    }
    let line = |((name, cause), detail): ((String, String), Option<String>)| {
        let detail = detail.map(|it| format!(" ({:.DETAIL_CHARS_MAX$})", it.replace(char::is_control, " ")));
        format!("mirror {name}{cause}{}; see `ottla mirrors describe {name}`", detail.unwrap_or_default())
    };
    causes.into_iter().map(line).collect()
}

/// Returns the causes that the sync loop has published in the mirror's `status.` configs.
fn of_status(mirror: &MirrorDescription) -> impl Iterator<Item = Cause> {
    mirror.configs.iter().filter_map(|config| {
        let cause = match Finding::ALL.iter().find(|it| it.key() == &*config.key) {
            Some(Finding::ConfigsDenied | Finding::ConfigsInvalid) => {
                " has topics whose configs are not all known"
            }
            Some(finding) => {
                let first = Items::parse(config.value.as_deref()?).listed.into_iter().next();
                return Some((format!(": {}", finding.text()), first));
            }
            None if &*config.key == LATE_WRITES => {
                " has stopped topics whose source has been written to since the stop"
            }
            None if config.key.starts_with(OFFSETS_PENDING_PREFIX) => {
                " has stopped topics in which a group's offset may be outside the log"
            }
            None => return None,
        };
        Some((cause.to_owned(), None))
    })
}

/// Returns the causes that the leaders of a mirror topic's partitions report.
fn of_partitions(topic: &MirrorTopic) -> Vec<Cause> {
    let is_read_only =
        topic.state.as_deref().and_then(MirrorState::parse).is_some_and(MirrorState::is_read_only);
    let mut causes = Vec::new();
    for partition in &topic.partitions {
        if partition.is_failed {
            causes.push((" has failed partitions".to_owned(), None));
        } else if let Some(error) = &partition.error {
            let detail = format!("{}-{}: {error}", topic.name, partition.partition_index);
            causes.push((" has partitions that do not advance".to_owned(), Some(detail)));
        }
        if is_read_only && partition.skipped_offsets > 0 {
            causes.push((" lacks offsets that the source deleted before they were copied".to_owned(), None));
        }
    }
    causes
}
