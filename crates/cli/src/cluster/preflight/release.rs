//! Checks the releases of the brokers and the feature levels of the cluster.

use std::collections::BTreeMap;

use anyhow::Context;
use ottla_client::Admin;
use ottla_client::metadata::Metadata;
use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};
use ottla_metadata::joining::{self, Obstacle};
use ottla_model::NodeId;

use super::report::{CLUSTER, Report};

/// The API key of LeaderAndIsr, which only brokers in ZooKeeper mode serve.
const LEADER_AND_ISR: i16 = 4;

/// What the brokers have reported. A broker that has not responded is absent.
#[derive(Debug, Default)]
pub struct Releases {
    /// The highest metadata.version that each broker supports, which identifies its release.
    pub brokers: BTreeMap<NodeId, MetadataVersion>,
    pub finalized: BTreeMap<String, i16>,
}

impl Releases {
    pub fn metadata_version(&self) -> Option<MetadataVersion> {
        self.finalized.get(METADATA_VERSION).copied().map(MetadataVersion)
    }
}

/// Returns `None` for a cluster in ZooKeeper mode, to which the other checks do not apply.
pub async fn check(admin: &Admin, metadata: &Metadata, report: &mut Report) -> Option<Releases> {
    let mut releases = Releases::default();
    for &id in metadata.brokers.keys() {
        let subject = &format!("broker {id}");
        let described =
            async { anyhow::Ok((admin.api_versions(id).await?, admin.describe_features_of(id).await?)) };
        let Some((apis, features)) = report.require(subject, "the release", described.await) else {
            continue;
        };
        if apis.iter().any(|api| api.api_key == LEADER_AND_ISR && api.max_version >= 0) {
            report.blocker(
                subject,
                "the broker runs in ZooKeeper mode; a migration in place needs Apache Kafka 3.3 or later in KRaft mode",
                "convert the stopped cluster with `ottla migrate-zookeeper`, or migrate with a mirror",
            );
            return None;
        }
        match features.supported.get(METADATA_VERSION) {
            Some((_, max)) => drop(releases.brokers.insert(id, MetadataVersion(*max))),
            None => report.blocker(subject, Obstacle::Unversioned, Obstacle::Unversioned.remedy()),
        }
        releases.finalized.extend(features.finalized);
    }
    judge(&releases, report);
    Some(releases)
}

pub fn judge(releases: &Releases, report: &mut Report) {
    for (name, level) in &releases.finalized {
        if let Err(obstacle) = joining::check_level(name, *level) {
            report.blocker(name, &obstacle, obstacle.remedy());
        }
    }
    report.require(CLUSTER, METADATA_VERSION, releases.metadata_version().context("no broker reports it"));
    for (id, max) in &releases.brokers {
        let subject = &format!("broker {id}");
        if *max > MetadataVersion::LATEST {
            let latest = MetadataVersion::LATEST.release();
            let message =
                format!("the release may be newer than Apache Kafka {latest}, the newest that Ottla knows");
            report.warning(
                subject,
                message,
                "use a newer release of Ottla, or try the migration on a copy first",
            );
        } else if max.is_of_kafka_3() {
            report.unchecked(
                "clients",
                format!(
                    "Apache Kafka {} serves clients from before Kafka 2.1; Ottla, like Apache Kafka 4, does not (KIP-896)",
                    max.release()
                ),
                "upgrade such clients; from 3.7 on, the brokers' metric DeprecatedRequestsPerSec shows them",
            );
        }
    }
}
