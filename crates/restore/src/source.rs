//! Finds the backup to restore, and checks that no cluster that uses its segments is running.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_backup::{BackupKeys, Content, Heartbeat, Listing, Object, Series};
use ottla_model::{Millis, NodeId};
use ottla_store::{Store, StoreErrorKind};
use ottla_timers::Timer;
use tokio::time::{Instant, sleep};

use crate::clusters;
use crate::error::Error;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often an object is looked up again because a running broker has replaced it, as in a dry run.
const REPLACEMENTS_MAX: usize = 5;

/// The last beat of each broker and its time, by cluster id and broker id.
type Heartbeats = BTreeMap<(String, NodeId), (Heartbeat, Millis)>;

/// One cluster's backup in a store.
pub struct Source {
    pub cluster_id: String,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) prefix: String,
    /// The heartbeats of this cluster and of related ones, when the source was found.
    heartbeats: Heartbeats,
    /// The ids of clusters in another store, through which those in this one may be related.
    other_clusters: Vec<String>,
}

impl Source {
    /// Finds the backup of the `wanted` cluster. Without one, it takes the only backup, or the last in a line of
    /// restores.
    pub async fn find(store: Arc<dyn Store>, prefix: &str, wanted: Option<&str>) -> Result<Self, Error> {
        let mut source = Self {
            cluster_id: String::new(),
            store,
            prefix: prefix.to_owned(),
            heartbeats: Heartbeats::new(),
            other_clusters: Vec::new(),
        };
        let listings = source.list().await?;
        let has_image = listings.iter().filter(|(_, listing)| listing.newest.contains_key(&Series::Image));
        let found: Vec<String> = has_image.map(|(id, _)| id.clone()).collect();
        source.cluster_id = match (wanted, &found[..]) {
            (_, []) => return Err(Error::NoBackup(BackupKeys::root(prefix))),
            (Some(wanted), _) if found.iter().any(|id| id == wanted) => wanted.to_owned(),
            (Some(wanted), _) => return Err(Error::UnknownCluster { wanted: wanted.to_owned(), found }),
            (None, [only]) => only.clone(),
            (None, _) => {
                let heartbeats = source.read_heartbeats(&listings).await?;
                let candidates: Vec<_> =
                    found.iter().map(|id| (id.clone(), last_seen(&heartbeats, id))).collect();
                let all: Vec<_> = listings.into_keys().collect();
                clusters::latest(&candidates, &all).ok_or(Error::SeveralClusters(found))?.to_owned()
            }
        };
        source.heartbeats = source.related_heartbeats().await?;
        Ok(source)
    }

    /// Returns the same cluster as another store shows it, which need not have its backup.
    pub(crate) async fn in_store(&self, store: Arc<dyn Store>, prefix: &str) -> Result<Self, Error> {
        let mut other = Self {
            cluster_id: self.cluster_id.clone(),
            store,
            prefix: prefix.to_owned(),
            heartbeats: Heartbeats::new(),
            other_clusters: self.list().await?.into_keys().collect(),
        };
        other.heartbeats = other.related_heartbeats().await?;
        Ok(other)
    }

    /// Returns the cluster and the time of the last heartbeat of this cluster or a related one.
    pub(crate) fn last_beat(&self) -> Option<(&str, Millis)> {
        let beats = self.heartbeats.iter().map(|((cluster, _), (_, time))| (cluster.as_str(), *time));
        beats.max_by_key(|(_, time)| *time)
    }

    /// Returns the time of the cluster's last heartbeat, or -1 if it has none.
    pub fn last_seen_at(&self) -> Millis {
        last_seen(&self.heartbeats, &self.cluster_id)
    }

    /// Returns how long [`Self::watch`] takes: two beats, or no time if every broker has stopped cleanly.
    pub fn watch_time(&self) -> Duration {
        self.heartbeats.values().map(|(beat, _)| beat.silence_max()).max().unwrap_or_default()
    }

    /// Watches the heartbeats of the cluster, of those that it was restored from, and of others restored from them.
    ///
    /// Errors: [`Error::Running`] as soon as one changes.
    pub async fn watch(&self) -> Result<(), Error> {
        let mut deadline = Instant::now() + Timer::HeartbeatSilence.or(self.watch_time());
        while Instant::now() < deadline {
            sleep(POLL_INTERVAL.min(deadline - Instant::now())).await;
            let began = Instant::now();
            self.check_unchanged().await?;
            // A running broker cannot write its heartbeat during an outage of the store, so that time proves nothing.
            deadline += began.elapsed().saturating_sub(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Fails with [`Error::Running`] if a heartbeat has changed since the source was found.
    pub async fn check_unchanged(&self) -> Result<(), Error> {
        let current = self.related_heartbeats().await?;
        match current.into_iter().find(|(broker, beat)| self.heartbeats.get(broker) != Some(beat)) {
            Some(((cluster, broker), _)) => Err(Error::Running { cluster, broker }),
            None => Ok(()),
        }
    }

    /// Lists the backups of all clusters.
    pub(crate) async fn list(&self) -> Result<BTreeMap<String, Listing>, Error> {
        let objects = self.store.list(&BackupKeys::root(&self.prefix)).await?;
        Ok(Listing::by_cluster(&self.prefix, objects.iter().map(|(key, _)| key.as_str())))
    }

    /// Reads the object of a series that a listing has named, or its replacement. Returns its time and key too.
    pub(crate) async fn read_newest<T: Content>(&self, listed: &str) -> Result<(T, Millis, String), Error> {
        let mut key = listed.to_owned();
        for _ in 0..REPLACEMENTS_MAX {
            match self.read(&key).await {
                Err(Error::Store(error)) if error.kind == StoreErrorKind::Missing => {
                    let versions = self.store.list(&key[..=key.rfind('/').unwrap_or(0)]).await?;
                    key =
                        versions.into_iter().rfind(|(key, _)| BackupKeys::is_versioned(key)).ok_or(error)?.0;
                }
                result => return result.map(|(content, written_at)| (content, written_at, key)),
            }
        }
        self.read(&key).await.map(|(content, written_at)| (content, written_at, key))
    }

    /// Adds the way to an earlier image to the error of a damaged one, if the store has one.
    pub(crate) async fn offer_earlier_image(&self, error: Error) -> Error {
        let Error::Damaged { key, reason } = error else { return error };
        let folder = BackupKeys::new(&self.prefix, &self.cluster_id).folder(Series::Image);
        let images = self.store.list(&folder).await.unwrap_or_default();
        match images.into_iter().rfind(|(other, _)| *other < key && BackupKeys::is_versioned(other)) {
            Some((earlier, _)) => Error::DamagedImage { key, reason, earlier },
            None => Error::Damaged { key, reason },
        }
    }

    async fn read<T: Content>(&self, key: &str) -> Result<(T, Millis), Error> {
        Object::decode(self.store.get(key, None).await?).map_err(|error| Error::damaged(key, error))
    }

    async fn related_heartbeats(&self) -> Result<Heartbeats, Error> {
        let mut listings = self.list().await?;
        let all: Vec<_> = listings.keys().chain(&self.other_clusters).cloned().collect();
        listings.retain(|id, _| clusters::are_related(id, &self.cluster_id, &all));
        self.read_heartbeats(&listings).await
    }

    async fn read_heartbeats(&self, listings: &BTreeMap<String, Listing>) -> Result<Heartbeats, Error> {
        let mut heartbeats = Heartbeats::new();
        for (cluster, listing) in listings {
            for (broker, key) in &listing.heartbeats {
                heartbeats.insert((cluster.clone(), *broker), self.read(key).await?);
            }
        }
        Ok(heartbeats)
    }
}

fn last_seen(heartbeats: &Heartbeats, cluster: &str) -> Millis {
    let own = heartbeats.iter().filter(|((id, _), _)| id == cluster);
    own.map(|(_, (_, time))| *time).max().unwrap_or(Millis::NONE)
}
