//! The balancer's loop, for a broker and for `ottla balancer run`.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_balancer::{BalancerConfig, Mode, State, Status};
use ottla_client::Admin;
use ottla_model::{Backoff, TopicPartition};
use tokio::time::{Instant, sleep};

use super::TIMEOUT;
use super::driver::{Driver, Event, Round, second};
use super::requests::{self, is_transient};
use super::settings::{self, Configs, Settings};
use crate::Result;

/// The time between two checks for a finished move or a changed config.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The longest time between two rounds while moves are in progress, which keeps their figures current.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The time between two reads of the cluster's configs.
const CONFIG_INTERVAL: Duration = Duration::from_secs(5);
/// How long a loop that ends by itself waits for a move. The balancer holds back a partition for five seconds after a
/// change, and a restarted broker needs a moment to rejoin the ISRs.
const WAITING_SECONDS_MAX: u32 = 6;
/// The pauses after failed rounds.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(16));

/// Where the loop gets its configs. A change starts a round.
pub enum ConfigSource {
    /// The cluster's configs, as far as its brokers show them, beneath these values. The mode is `continuous` unless
    /// it is among the latter.
    Cluster(Configs),
    /// A function that returns the values that are set. It is called four times a second.
    Local(Box<dyn Fn() -> Configs + Send + Sync>),
}

/// When the loop ends, apart from its stop signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// Never.
    Stopped,
    /// When the state is `off` and the loop has cleaned up. A broker starts the loop again when there is work.
    Off,
    /// When no move is left and the loop has cleaned up, or at an error that another round would meet again.
    Balanced,
}

/// Runs rounds until `until` holds or `stop` completes, and returns the last status in the first case. It needs a Tokio
/// runtime with timers, and fails only with [`Until::Balanced`].
///
/// Stopping is safe at any moment: the moves in progress continue under their throttle, and any later loop finishes
/// them and cleans up.
pub async fn run(
    admin: &Admin,
    source: ConfigSource,
    until: Until,
    stop: impl Future<Output = ()>,
    mut sink: impl FnMut(Event),
) -> Result<Option<Status>> {
    tokio::select! {
        biased;
        () = stop => Ok(None),
        status = Box::pin(rounds(admin, &source, until, &mut sink)) => status.map(Some),
    }
}

async fn rounds(
    admin: &Admin,
    source: &ConfigSource,
    until: Until,
    sink: &mut impl FnMut(Event),
) -> Result<Status> {
    let (mut driver, mut pauses, mut last) = (Driver::new(admin), BACKOFF.pauses(), Status::default());
    let mut ending = Ending::default();
    loop {
        let attempt = async {
            let values = source.read(admin).await?;
            let round = driver.round(&source.config(&values)?, sink).await?;
            Result::Ok((values, round))
        };
        match attempt.await {
            Ok((values, mut round)) => {
                pauses.reset();
                last = round.status.clone();
                sink(Event::Status(last.clone()));
                let has_ended = match until {
                    Until::Stopped => false,
                    Until::Off => last.state == State::Off && driver.is_settled(),
                    Until::Balanced => ending.is_reached(&mut round)?,
                };
                if has_ended {
                    return Ok(last);
                }
                await_next_round(admin, source, &values, &round).await;
            }
            Err(error) if until == Until::Balanced && !is_transient(&error) => return Err(error),
            Err(error) => {
                (last.state, last.reason) = (State::Waiting, format!("the last round failed: {error}"));
                driver.warn([format!("a round failed: {error}")].into(), sink);
                sink(Event::Status(last.clone()));
                sleep(pauses.after_failure()).await;
            }
        }
    }
}

/// Decides when a loop with [`Until::Balanced`] has done all that it can.
#[derive(Default)]
struct Ending {
    /// Since when the loop has been waiting without a move.
    waiting_since: Option<Instant>,
    rejection: Option<ottla_client::Error>,
}

impl Ending {
    fn is_reached(&mut self, round: &mut Round) -> Result<bool> {
        round.require_permission()?;
        self.rejection = round.rejections.pop().or(self.rejection.take());
        if !round.is_finished || round.status.state != State::Waiting {
            self.waiting_since = None;
            return Ok(round.is_finished);
        }
        if self.waiting_since.get_or_insert_with(Instant::now).elapsed() < second() * WAITING_SECONDS_MAX {
            round.next_in = round.next_in.min(second());
            return Ok(false);
        }
        self.rejection.take().map_or(Ok(true), |error| Err(error.into()))
    }
}

/// Waits until the next round is due, a move has finished, or a config has changed.
async fn await_next_round(admin: &Admin, source: &ConfigSource, values: &Configs, round: &Round) {
    let Status { moves, state, .. } = &round.status;
    let is_copying = *state == State::Moving || !moves.is_empty();
    let pause = match () {
        // Much is done at once, such as a change of the preferred leader.
        () if round.has_acted => POLL_INTERVAL,
        () if is_copying => PROGRESS_INTERVAL,
        () => round.next_in,
    };
    let (began, mut read_at) = (Instant::now(), Instant::now());
    let reassigned: Vec<_> =
        moves.iter().filter(|it| it.replicas != it.target).map(|it| &it.partition).collect();
    loop {
        let left = pause.min(round.next_in).saturating_sub(began.elapsed());
        sleep(left.min(POLL_INTERVAL)).await;
        if left <= POLL_INTERVAL {
            return;
        }
        if matches!(source, ConfigSource::Local(_)) || read_at.elapsed() >= CONFIG_INTERVAL {
            if source.read(admin).await.is_ok_and(|now| now != *values) {
                return;
            }
            read_at = Instant::now();
        }
        if !reassigned.is_empty() {
            let Ok(topics) = requests::reassignments(admin, round.taken.witness, TIMEOUT).await else {
                return;
            };
            let mut ongoing = BTreeSet::new();
            for topic in &topics {
                let partitions = topic.partitions.iter();
                ongoing.extend(
                    partitions.map(|it| TopicPartition::new(topic.name.as_str(), it.partition_index)),
                );
            }
            if reassigned.iter().any(|partition| !ongoing.contains(partition)) {
                return;
            }
        }
    }
}

impl ConfigSource {
    async fn read(&self, admin: &Admin) -> Result<Configs> {
        match self {
            Self::Cluster(_) => Ok(Settings::read(admin, TIMEOUT).await?.values),
            Self::Local(read) => Ok(read()),
        }
    }

    fn config(&self, values: &Configs) -> Result<BalancerConfig> {
        match self {
            Self::Cluster(overrides) => {
                let mut values = values.clone();
                values.insert("balancer.mode".into(), Mode::Continuous.name().into());
                Settings { values, ..Default::default() }.config(overrides)
            }
            Self::Local(_) => settings::parse(BalancerConfig::default(), values),
        }
    }
}
