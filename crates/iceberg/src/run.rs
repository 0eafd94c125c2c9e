//! Finds the topics, runs a task for each, and ends them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_admin::internal_topics::InternalTopics;
use ottla_admin::selection::partitions_of;
use ottla_client::Admin;
use ottla_client::consumer::OffsetSpec;
use ottla_http::HttpListener;
use ottla_registry_client::RegistryClient;
use ottla_store::BoxFuture;
use ottla_timers::Timer;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::catalog::Catalog;
use crate::cluster::{Cluster, Unlisted};
use crate::config::Config;
use crate::context::{Context, Until};
use crate::decoder::Registry;
use crate::error::{Error, Result};
use crate::files::Files;
use crate::group::Group;
use crate::memory::Memory;
use crate::monitor::Monitor;
use crate::system::Retries;
use crate::worker;

/// How often topics and their high watermarks are listed.
const SURVEY_INTERVAL: Duration = Duration::from_secs(1);
/// The time for the last commits, which could otherwise wait for an outage without end.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

/// Copies topics until the run ends, or `shutdown` completes. It then commits what is buffered.
///
/// # Errors
/// Fails if the configs or the login cannot be used, if all tables have stopped, with [`Until::End`] if any has, and
/// if the last commits take too long.
pub fn run(
    config: Config,
    until: Until,
    monitor: Monitor,
    shutdown: BoxFuture<'_, ()>,
) -> BoxFuture<'_, Result<()>> {
    // A boxed future is compiled in this crate, with its optimisation, and not in the caller's.
    Box::pin(copy_all(config, until, monitor, shutdown))
}

async fn copy_all(config: Config, until: Until, monitor: Monitor, shutdown: BoxFuture<'_, ()>) -> Result<()> {
    let admin = Admin::new(&config.client)?;
    let context = Arc::new(Context {
        until,
        group: Group::new(admin.clone(), &config),
        cluster: Cluster::new(admin, &config.client),
        catalog: Arc::new(Catalog::new(&config, Files::open(&config.store)?)?),
        registry: RegistryClient::from_config(&config.client)?.map(Registry::new),
        memory: Memory::new(config.buffer_bytes),
        turns: Default::default(),
        monitor,
        shutdown: watch::Sender::new(false),
        config,
    });
    let mut background = JoinSet::new();
    if let Some(address) = &context.config.metrics {
        let listener = HttpListener::bind(&address.host, address.port, None).await;
        let listener =
            listener.map_err(|cause| Error::Permanent(format!("iceberg.metrics.listener: {cause}")))?;
        info!("serving metrics at {}/metrics", listener.url());
        let handler =
            context.monitor.handler(listener.address().ip().is_loopback().then(|| address.host.clone()));
        background.spawn(listener.serve(handler));
    }
    let mut tables =
        Tables { context, tasks: JoinSet::new(), started: BTreeSet::new(), failures: Vec::new() };
    let result = tokio::select! {
        biased;
        () = shutdown => Ok(()),
        result = tables.supervise(&mut background) => result,
    };
    tables.finish().await.and(result)
}

struct Tables {
    context: Arc<Context>,
    /// One task for each table. A task returns the cause if its table has stopped.
    tasks: JoinSet<Option<String>>,
    started: BTreeSet<Arc<str>>,
    failures: Vec<String>,
}

impl Tables {
    /// Starts the tables, and returns when none is left.
    async fn supervise(&mut self, background: &mut JoinSet<()>) -> Result<()> {
        let context = Arc::clone(&self.context);
        let (internal, unlisted) = connect(&context).await?;
        unlisted.warnings().for_each(|it| warn!("{it}"));
        for topic in unlisted.denied {
            let cause = format!("{topic} is not copied: {}", Error::denied());
            warn!("{cause}");
            // A run without an end does not fail for this topic. It starts to copy the topic as soon as the ACLs allow
            // that.
            context.monitor.of(&topic.into()).is_stopped = true;
            self.failures.extend((context.until == Until::End).then_some(cause));
        }
        background.spawn(survey(Arc::clone(&context), internal.clone()));
        self.start_new(&internal)?;
        if self.started.is_empty() {
            warn!(
                "no topic that this user may describe matches iceberg.topics={}",
                context.config.topics.as_str()
            );
        }
        loop {
            match timeout(Timer::IcebergSurvey.or(SURVEY_INTERVAL), self.join_all()).await {
                Ok(()) if self.started.is_empty() && context.until == Until::Stopped => {
                    sleep(Timer::IcebergSurvey.or(SURVEY_INTERVAL)).await
                }
                Ok(()) => return Ok(()),
                Err(_) => {}
            }
            // If every table has stopped for a lasting cause, exit with an error, so that the process's supervisor
            // notices.
            let causes = Vec::from_iter(
                self.started.iter().filter_map(|it| context.monitor.of(it).lasting_stop.clone()),
            );
            if !causes.is_empty() && causes.len() == self.tasks.len() {
                return Err(Error::Permanent([&self.failures[..], &causes].concat().join("\n")));
            }
            if context.until == Until::Stopped {
                self.start_new(&internal)?;
            }
        }
    }

    fn start_new(&mut self, internal: &InternalTopics) -> Result<()> {
        for topic in self.context.cluster.matching(&self.context.config.topics, internal)? {
            if self.started.insert(Arc::clone(&topic.name)) {
                let (context, name) = (Arc::clone(&self.context), Arc::clone(&topic.name));
                context.monitor.of(&name).is_stopped = false;
                self.tasks.spawn(async move {
                    let error = worker::copy(&context, &name).await.err()?;
                    context.monitor.of(&name).is_stopped = true;
                    Some(format!("the table of {name} has stopped: {error}"))
                });
            }
        }
        Ok(())
    }

    async fn join_all(&mut self) {
        while let Some(ended) = self.tasks.join_next().await {
            self.failures.extend(ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic())));
        }
    }

    async fn finish(mut self) -> Result<()> {
        let (context, is_interrupted) = (Arc::clone(&self.context), !self.tasks.is_empty());
        self.started.retain(|name| !context.monitor.of(name).is_stopped);
        context.shutdown.send_replace(true);
        let _ = timeout(SHUTDOWN_TIMEOUT, self.join_all()).await;
        match context.until {
            // An orderly shutdown fails only if it cannot commit.
            Until::Stopped if is_interrupted => self.failures.clear(),
            Until::End if is_interrupted => warn!("interrupted before the end; the next run copies the rest"),
            _ => {}
        }
        for name in self.started.iter().filter(|it| context.monitor.of(it).has_changes) {
            self.failures.push(format!(
                "the last commit of {name} has failed or timed out; the next run copies its records"
            ));
        }
        if self.failures.is_empty() { Ok(()) } else { Err(Error::Permanent(self.failures.join("\n"))) }
    }
}

/// Waits until the catalog and the brokers work, and returns the internal and the unlisted topics. A login that is
/// rejected now is taken for a wrong config.
async fn connect(context: &Context) -> Result<(InternalTopics, Unlisted)> {
    let mut retries = Retries::default();
    loop {
        let attempt = async {
            let internal = context.cluster.internal_topics().await?;
            let unlisted = context.cluster.unlisted(&context.config.topics).await?;
            context.catalog.prepare().await.map(|()| (internal, unlisted))
        };
        match attempt.await {
            Err(Error::Client(error)) if error.is_authentication() => return Err(error.into()),
            Err(error) if !error.is_permanent() => retries.failed(None, &error).await,
            result => return result,
        }
    }
}

/// Keeps the metadata and the high watermarks current, and logs an outage of the brokers.
async fn survey(context: Arc<Context>, internal: InternalTopics) {
    let mut retries = Retries::default();
    loop {
        match list_ends(&context, &internal).await {
            Ok(()) => retries.succeeded(None),
            Err(error) => retries.failed(None, &error).await,
        }
        sleep(Timer::IcebergSurvey.or(SURVEY_INTERVAL)).await;
    }
}

/// Updates the high watermarks of all partitions that respond, and returns the error of one that does not.
async fn list_ends(
    Context { cluster, config, monitor, .. }: &Context,
    internal: &InternalTopics,
) -> Result<()> {
    cluster.refresh().await?;
    let (topics, mut result) = (cluster.matching(&config.topics, internal)?, Ok(()));
    let partitions = topics.iter().flat_map(|topic| partitions_of(topic).zip(&topic.partitions));
    let led = Vec::from_iter(partitions.filter(|it| it.1.leader.is_some()).map(|it| it.0));
    let found = cluster.admin.list_offsets(&led, OffsetSpec::Latest).await;
    for topic in topics {
        let (mut state, mut listed) = (monitor.of(&topic.name), Some(Instant::now()));
        for partition in partitions_of(&topic) {
            match found.get(&partition) {
                Some(Ok(Some(end))) => drop(state.ends.insert(partition.partition, end.offset.0)),
                Some(Err(error)) => (listed, result) = (None, Err(error.clone().into())),
                _ => (listed, result) = (None, Err(Error::Changed(format!("{partition} has no leader")))),
            }
        }
        state.listed = listed.or(state.listed);
    }
    result
}
