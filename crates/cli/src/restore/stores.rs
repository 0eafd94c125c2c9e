//! The stores of a restore: the one with the backup, and the node's own if that is another one.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail};
use ottla_admin::utc::Timestamp;
use ottla_commands::exit::usage;
use ottla_restore::{Contents, OwnStore, Plan, RetryingStore, Source};
use ottla_server::config::ServerConfig;
use ottla_store::{Store, StoreConfig};

use super::{Args, Findings, URL};

pub struct Stores<'a> {
    args: &'a Args,
    pub source: Source,
    /// `None` if the node has no store, or that of the backup.
    own: Option<(&'a StoreConfig, Own)>,
}

/// The state of the node's own store.
enum Own {
    Found(OwnStore),
    /// A directory that does not exist.
    Absent,
}

impl<'a> Stores<'a> {
    /// Finds the backup, and the heartbeats in both stores.
    pub async fn find(args: &'a Args, config: &'a ServerConfig, findings: &mut Findings) -> Result<Self> {
        let from = store_config(config, &args.from)?;
        if is_absent(&from) {
            bail!("{from} has no backup: the directory does not exist");
        }
        let source = Source::find(open(&from)?, from.prefix(), args.source_cluster.as_deref()).await?;
        let own = match config.store.as_ref().filter(|own| !is_same(own, &from)) {
            Some(own) if is_absent(own) => Some((own, Own::Absent)),
            Some(own) => {
                let found = async { anyhow::Ok(OwnStore::find(&source, open(own)?, own.prefix()).await?) };
                findings
                    .require(found.await.with_context(|| name(own)))?
                    .map(|found| (own, Own::Found(found)))
            }
            None => None,
        };
        Ok(Self { args, source, own })
    }

    /// Reads the backup. Unless this is a dry run, no related cluster may be running on either store.
    pub async fn read(&self) -> Result<Contents> {
        let Self { args, source, .. } = self;
        let own_time = self.own_store().map(|(_, own)| own.backup.watch_time()).unwrap_or_default();
        let time = source.watch_time().max(own_time);
        if !args.dry_run && !time.is_zero() {
            let (seconds, cluster) = (time.as_secs_f64().ceil(), &source.cluster_id);
            note!("watching the heartbeats for {seconds} s, to confirm that cluster {cluster} has stopped");
            let own = async {
                let Some((config, own)) = self.own_store() else { return Ok(()) };
                own.backup.watch().await.with_context(|| name(config))
            };
            tokio::try_join!(async { anyhow::Ok(source.watch().await?) }, own)?;
        }
        // A name on which the pattern backtracks too much does not match.
        let selects = |name: &str| args.topics.as_ref().is_none_or(|it| it.matches(name).unwrap_or(false));
        let contents = Contents::read(source, &selects).await;
        if !args.dry_run {
            source.check_unchanged().await?;
            if let Some((config, own)) = self.own_store() {
                own.backup.check_unchanged().await.with_context(|| name(config))?;
            }
        }
        Ok(contents?)
    }

    /// Checks that the node's own store has the restored segments.
    pub async fn check_own(&self, contents: &Contents, plan: &Plan, findings: &mut Findings) -> Result<()> {
        let Some((config, own)) = &self.own else { return Ok(()) };
        let checked = match own {
            Own::Absent if plan.partitions.iter().all(|it| it.segments.is_empty()) => Ok(()),
            Own::Absent => Err(anyhow!("the directory does not exist, so it lacks the restored segments")),
            Own::Found(own) => {
                if let Some((cluster, time)) = own.later_user(&self.source) {
                    findings.warn(format!(
                        "cluster {cluster} has used {} at {}, after the last heartbeat in --from. The new cluster \
                         will delete objects there. For a drill, set {URL} to the copy",
                        name(config),
                        Timestamp(time.0)
                    ));
                }
                own.check_segments(contents, plan).await.map_err(Into::into)
            }
        };
        findings.require(checked.with_context(|| name(config))).map(drop)
    }

    fn own_store(&self) -> Option<(&StoreConfig, &OwnStore)> {
        match &self.own {
            Some((config, Own::Found(own))) => Some((config, own)),
            _ => None,
        }
    }
}

fn name(own: &StoreConfig) -> String {
    format!("the node's own store {own}")
}

fn open(config: &StoreConfig) -> Result<Arc<dyn Store>> {
    let store = config.open().map_err(|cause| anyhow!(cause))?;
    Ok(Arc::new(RetryingStore::new(store, |error, left| {
        note!("{error}; retrying for up to {} s", left.as_secs_f64().ceil());
    })))
}

/// Returns the root of a directory store, without the prefix of its keys.
fn directory(store: &StoreConfig) -> Option<PathBuf> {
    let url = store.to_string();
    let prefix = store.prefix().strip_suffix('/').unwrap_or(store.prefix());
    url.strip_prefix("file://")?.strip_suffix(prefix).map(PathBuf::from)
}

fn is_absent(store: &StoreConfig) -> bool {
    directory(store).is_some_and(|path| matches!(path.try_exists(), Ok(false)))
}

/// Returns whether two stores are known to be the same. A bucket in `--from` has the endpoint of the node's own.
fn is_same(own: &StoreConfig, from: &StoreConfig) -> bool {
    let resolved = |store| directory(store)?.canonicalize().ok();
    own.prefix() == from.prefix()
        && (own.to_string() == from.to_string() || resolved(own).is_some_and(|it| Some(it) == resolved(from)))
}

/// Returns the store at `url`, with the endpoint and the options of the node's own. No error quotes the URL.
fn store_config(config: &ServerConfig, url: &str) -> Result<StoreConfig> {
    // A controller has no store, but may share the brokers' configs.
    let own = StoreConfig::from_properties(config.static_broker.iter()).ok().flatten();
    let is_directory = url.get(..5).is_some_and(|scheme| scheme.eq_ignore_ascii_case("file:"));
    match own {
        Some(own) if own.to_string() == url.trim_end_matches('/') => return Ok(own),
        Some(own) if !is_directory && !config.static_broker.contains_key(URL) => {
            return usage(format!("--from: must be {own}, which the configs of Aiven's plug-in name"));
        }
        _ => {}
    }
    let properties = config.static_broker.iter().map(|(name, value)| (&**name, &**value));
    let options =
        properties.filter(|(name, _)| name.starts_with("remote.storage.") && *name != URL && !is_directory);
    match StoreConfig::from_properties(options.chain([(URL, url)])) {
        Ok(Some(store)) => Ok(store),
        Ok(None) => usage("--from: needs a URL"),
        Err(error) => {
            usage(error.strip_prefix(URL).map_or_else(|| error.clone(), |rest| format!("--from{rest}")))
        }
    }
}
