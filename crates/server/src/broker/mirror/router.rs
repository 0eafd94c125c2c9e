//! The task of one mirror that finds its partitions in the source, and passes them to the tasks of their leaders.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::configs::mirrors::MirrorState;
use ottla_mirroring::failure::Failure;
use ottla_runtime::threads::Seat;
use ottla_runtime::watch;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::{Instant, sleep, sleep_until};

use super::aligner;
use super::fetcher::Fetcher;
use super::led::{Comparison, LedPartition, Problem, Returns};
use super::position::Position;
use super::source::{Link, Route, Settings, Source};
use super::throttle::Throttle;

/// The least time between two requests for metadata. Partitions that are due within it share one.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(20);
/// How long a connection is reused for metadata. The next one goes to another broker, which may know more.
const LINK_AGE_MAX: Duration = Duration::from_secs(3);

/// The tasks of one mirror. Dropping it ends them.
pub struct Router {
    source: Arc<Source>,
    returns: Returns,
    _running: watch::Sender<()>,
}

struct Task {
    source: Arc<Source>,
    throttle: Arc<Throttle>,
    returns: Returns,
    running: watch::Receiver<()>,
    /// With the time at which it was opened.
    link: Option<(Link, Instant)>,
    /// By the address of a source's broker, and their number.
    fetchers: BTreeMap<(String, usize), UnboundedSender<Position>>,
    aligners: BTreeMap<String, UnboundedSender<(Arc<LedPartition>, Route)>>,
}

impl Router {
    pub fn start(source: Source, throttle: Arc<Throttle>) -> Self {
        let ((sender, inbox), (_running, running)) = (mpsc::unbounded_channel(), watch::channel(()));
        let (source, returns) = (Arc::new(source), Returns(sender));
        let (fetchers, aligners) = Default::default();
        let task = Task {
            source: source.clone(),
            throttle,
            returns: returns.clone(),
            running: running.clone(),
            link: None,
            fetchers,
            aligners,
        };
        spawn(&source, running, None, task.run(inbox));
        Self { source, returns, _running }
    }

    pub fn settings(&self) -> &Settings {
        &self.source.settings
    }

    pub fn add(&self, led: Arc<LedPartition>) {
        self.returns.add(led, Duration::ZERO);
    }
}

/// Runs `work` until its router is dropped. Work with a `seat` moves between the network threads.
fn spawn(
    source: &Source,
    mut running: watch::Receiver<()>,
    seat: Option<Arc<Seat>>,
    work: impl Future<Output = ()> + Send + 'static,
) {
    let task = async move {
        tokio::select! {
            biased;
            _ = running.wait_for(|()| false) => {}
            () = work => {}
        }
    };
    match seat {
        Some(seat) => source.broker.network_threads.threads.spawn(seat, Box::pin(task)),
        None => drop(source.runtime.spawn(task)),
    }
}

impl Task {
    async fn run(mut self, mut inbox: UnboundedReceiver<(Instant, Arc<LedPartition>)>) {
        let mut waiting = Vec::new();
        loop {
            waiting.extend(std::iter::from_fn(|| inbox.try_recv().ok()));
            waiting.retain(|(_, led)| led.is_current() && !led.has_failed_for_good());
            let (now, next) = (Instant::now(), waiting.iter().map(|(at, _)| *at).min());
            self.link.take_if(|(_, opened)| next.is_none_or(|next| next.max(now) > *opened + LINK_AGE_MAX));
            if next.is_some_and(|next| next <= now) {
                let due = waiting.extract_if(.., |(at, _)| *at <= now + LOOKUP_INTERVAL).map(|(_, led)| led);
                self.route(due.collect()).await;
                sleep(LOOKUP_INTERVAL).await;
                continue;
            }
            tokio::select! {
                biased;
                returned = inbox.recv() => waiting.extend(returned),
                () = sleep_until(next.unwrap_or(now)), if next.is_some() => {}
            }
        }
    }

    async fn route(&mut self, due: Vec<Arc<LedPartition>>) {
        let routes = self.locate(&due).await.unwrap_or_else(|problem| vec![Err(problem); due.len()]);
        for (led, route) in due.into_iter().zip(routes) {
            if let Err(problem) = route.and_then(|route| self.pass_on(&led, route)) {
                self.returns.retry(led, problem);
            }
        }
    }

    async fn locate(&mut self, due: &[Arc<LedPartition>]) -> Result<Vec<Result<Route, Problem>>, Problem> {
        let (mut link, opened) = match self.link.take() {
            Some(kept) => kept,
            None => (self.source.connect_any().await?, Instant::now()),
        };
        let names: Vec<_> = due.iter().map(|led| &led.handle.name).collect();
        let routes = self.source.locate(&mut link, &names).await?;
        self.link = Some((link, opened));
        Ok(routes)
    }

    fn pass_on(&mut self, led: &Arc<LedPartition>, route: Route) -> Result<(), Problem> {
        led.check_topic_id(route.topic_id).map_err(|failure| {
            let image = self.source.broker.image();
            let count = image.topics.by_id(led.handle.topic_id).map_or(0, |it| it.partitions.len() as i32);
            if route.partition_count < count { Failure::Shrunk(route.partition_count) } else { failure }
        })?;
        let Self { source, throttle, returns, running, .. } = self;
        let address = route.leader.clone();
        // The receivers end only together with this task.
        if led.mirror.state == MirrorState::LogAlignment || led.status().comparison == Comparison::Needed {
            let aligner = self.aligners.entry(address.to_string()).or_insert_with(|| {
                let (sender, inbox) = mpsc::unbounded_channel();
                spawn(
                    source,
                    running.clone(),
                    None,
                    aligner::run(source.clone(), address, inbox, returns.clone()),
                );
                sender
            });
            let _ = aligner.send((led.clone(), route));
            return Ok(());
        }
        let spread = route.name.topic.bytes().map(usize::from).sum::<usize>() + route.name.partition as usize;
        let position = Position::new(led.clone(), route)?;
        let fetcher = self
            .fetchers
            .entry((address.to_string(), spread % source.settings.fetchers))
            .or_insert_with(|| {
                let ((sender, inbox), seat) = (mpsc::unbounded_channel(), Arc::<Seat>::default());
                let fetcher = Fetcher::new(source.clone(), address, throttle.clone(), returns.clone());
                spawn(source, running.clone(), Some(seat.clone()), fetcher.run(inbox, seat));
                sender
            });
        let _ = fetcher.send(position);
        Ok(())
    }
}
