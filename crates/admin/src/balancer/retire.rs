//! Retiring brokers: the proof that their replicas fit elsewhere, the mark in the cluster's configs, and the wait.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_balancer::{BalancerConfig, Mode, Plan, Snapshot, State, Status, Stranded};
use ottla_client::Admin;
use ottla_model::{NodeId, TopicPartition};
use ottla_timers::Timer;
use tokio::time::{Instant, sleep};

use super::TIMEOUT;
use super::driver::{Driver, Event};
use super::requests::{Operation, is_transient};
use super::settings::{Configs, Edit, RETIRING, Settings};
use super::snapshot::{self, Taken};
use crate::error::list;
use crate::reassign::repairs::{Obstacles, Removals};
use crate::{Error, Result};

/// The shortest time between two checks of the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time after which the wait stops relying on a broker that starts none of the moves that are due.
const INACTION_MAX: Duration = Duration::from_secs(20);
/// How long the wait outlasts partitions that have lost their leader since the check, as in the restart of a broker.
const STRANDED_MAX: Duration = Duration::from_secs(20);

/// A retirement whose replicas are known to fit elsewhere.
#[derive(Clone, Debug)]
pub struct Retirement {
    /// The brokers to retire.
    pub brokers: BTreeSet<NodeId>,
    /// The moves that empty them, and the other brokers that are retiring already.
    pub plan: Plan,
    /// The partitions that the plan leaves out.
    pub stranded: Option<Stranded>,
    /// The planned moves that wait for a repair.
    pub awaited: Obstacles,
    /// What the brokers show of the balancer. Without a witness, only [`Self::wait`] can retire a broker.
    pub settings: Settings,
    overrides: Configs,
}

/// How far a retirement has come.
#[derive(Clone, Debug)]
pub struct Progress {
    /// The replicas that the brokers still have.
    pub replicas: usize,
    /// Those of them whose topics the metadata lacks: they are being deleted, or this client may not describe them.
    pub unlisted: usize,
    /// The partitions that cannot move now.
    pub stranded: Option<Stranded>,
    /// The partitions whose moves wait for a repair. They are known only while no move is in progress.
    pub awaited: Obstacles,
    /// The number of replicas that the `awaited` partitions have on the retiring brokers. Stranded replicas are not
    /// included.
    awaited_replicas: usize,
    /// The status of the loop.
    pub status: Status,
}

impl Progress {
    /// Returns an error if the retirement cannot progress. That is the case if every remaining replica is stranded or
    /// needed for a repair. It is also the case if only moves of stranded partitions are in progress, because they may
    /// use up `balancer.max.moves.per.broker`.
    fn dead_end(&self) -> Option<Error> {
        let stranded_replicas = self.stranded.as_ref().map_or(0, |it| it.replicas);
        if self.awaited_replicas > 0 && self.awaited_replicas + stranded_replicas == self.replicas {
            return Some(Error::NeededForRepair(self.awaited.to_string()));
        }
        let (stranded, moves) = (self.stranded.as_ref()?, &self.status.moves);
        let held_back = self.replicas - stranded.replicas;
        let is_blocked =
            !moves.is_empty() && moves.iter().all(|it| stranded.partitions.contains(&it.partition));
        (held_back == 0 || is_blocked).then(|| Error::Stranded { partitions: stranded.clone(), held_back })
    }
}

/// What [`Retirement::wait`] reports.
#[derive(Clone, Debug)]
pub enum Report {
    /// The result of a check.
    Progress(Progress),
    /// A check has failed, or the loop that the wait itself runs reports this.
    Loop(Event),
}

/// What a wait thinks of the loop on a broker.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Host {
    Trusted,
    /// It leaves due moves alone, for example because the broker's principal lacks a permission.
    Inactive,
}

impl Retirement {
    /// Proves that the replicas of these brokers fit elsewhere, and changes nothing. `overrides` apply to the proof,
    /// and to the loop if [`Self::wait`] runs it.
    pub async fn check(
        admin: &Admin,
        brokers: BTreeSet<NodeId>,
        overrides: Configs,
        timeout: Duration,
    ) -> Result<Self> {
        let snapshot = super::snapshot(admin, timeout).await?;
        super::require_known(&snapshot, &brokers)?;
        let settings = Settings::read(admin, timeout).await?;
        let mut config = settings.config(&overrides)?;
        config.retiring_brokers.extend(&brokers);
        let plan = ottla_balancer::check_retirement(&config, &snapshot)?;
        let stranded = Stranded::find(&snapshot, &brokers);
        let awaited = find_awaited(admin, &removals(&snapshot, &brokers), timeout).await?;
        Ok(Self { brokers, plan, stranded, awaited, settings, overrides })
    }

    /// Adds the brokers to `balancer.retiring.brokers`. Fails with [`Error::BalancerConfigsHidden`] if all brokers run
    /// Apache Kafka.
    pub async fn start(&self, admin: &Admin, timeout: Duration) -> Result<()> {
        start(admin, &self.brokers, timeout).await
    }

    /// Waits until the brokers have no replicas and no throttle. If no broker runs the loop, or the broker's loop
    /// does not act, this runs it. Dropping the future is as safe as stopping [the loop](super::run()).
    ///
    /// Fails with [`Error::Stranded`] if partitions without a leader block the retirement, and with
    /// [`Error::NeededForRepair`] if repairs block it. In both cases the brokers stay marked as retiring.
    pub async fn wait(&self, admin: &Admin, mut report: impl FnMut(Report)) -> Result<()> {
        let (mut driver, mut host) = (Driver::new(admin), Host::Trusted);
        let (mut replicas, mut active_at) = (usize::MAX, Instant::now());
        let mut stranded_at = None;
        loop {
            let began = Instant::now();
            match self.advance(admin, &mut driver, host, &mut report).await {
                Ok(None) => return Ok(()),
                Ok(Some(progress)) => {
                    match progress.dead_end().filter(|_| progress.replicas == replicas) {
                        Some(error)
                            if stranded_at.get_or_insert(began).elapsed()
                                > Timer::RetirementStranded.or(STRANDED_MAX) =>
                        {
                            return Err(error);
                        }
                        Some(_) => {}
                        None => stranded_at = None,
                    }
                    let Progress { replicas: left, status, .. } = progress;
                    let is_due =
                        status.state == State::Moving && status.moves.is_empty() && stranded_at.is_none();
                    if left != replicas || !is_due {
                        (replicas, active_at) = (left, Instant::now());
                    } else if host == Host::Trusted && active_at.elapsed() > INACTION_MAX {
                        host = Host::Inactive;
                        let text = "the broker with the lowest id starts no move, and its log may say why; this client \
                                    makes the moves instead";
                        report(Report::Loop(Event::Warning(text.to_owned())));
                    }
                }
                Err(error) if is_transient(&error) => {
                    driver.warn([error.to_string()].into(), &mut |event| report(Report::Loop(event)));
                }
                Err(error) => return Err(error),
            }
            // A large cluster spends most of its time on other work.
            sleep((began.elapsed() * 3).clamp(POLL_INTERVAL, TIMEOUT)).await;
        }
    }

    /// Reports the progress, and returns it unless the retirement is complete.
    async fn advance(
        &self,
        admin: &Admin,
        driver: &mut Driver<'_>,
        host: Host,
        report: &mut impl FnMut(Report),
    ) -> Result<Option<Progress>> {
        let settings = Settings::read(admin, TIMEOUT).await?;
        let (progress, is_clean) = if settings.unable_host.is_some() || host == Host::Inactive {
            let mut config = BalancerConfig { mode: Mode::Off, ..settings.config(&self.overrides)? };
            if self.settings.witness.is_none() {
                config.retiring_brokers.extend(&self.brokers);
            }
            let round = driver.round(&config, &mut |event| report(Report::Loop(event))).await?;
            round.require_permission()?;
            (self.progress(admin, &round.taken, round.status).await?, round.is_finished)
        } else {
            let (config, taken) = (settings.config(&Configs::new())?, snapshot::take(admin, TIMEOUT).await?);
            let status = super::status(&settings, &config, &taken.snapshot);
            // The loop may have other work for a long time.
            let rates = self.brokers.iter().filter_map(|id| taken.snapshot.brokers.get(id)?.rates.as_ref());
            let resting = BalancerConfig { mode: Mode::Off, retiring_brokers: BTreeSet::new(), ..config };
            let has_other_work = !status.moves.is_empty() || status.moves_planned > 0;
            let is_clean =
                ottla_balancer::is_idle(&resting, rates) && (status.state != State::Moving || has_other_work);
            (self.progress(admin, &taken, status).await?, is_clean)
        };
        let is_empty = progress.replicas == 0;
        report(Report::Progress(progress.clone()));
        let listed = settings.listed(RETIRING);
        let is_stored = self.settings.witness.is_some() && settings.witness.is_some();
        let was_announced = |now: &Stranded| {
            self.stranded.as_ref().is_some_and(|it| now.partitions.is_subset(&it.partitions))
        };
        match (self.brokers.difference(&listed).next(), progress.dead_end()) {
            (Some(id), _) if is_stored && !is_empty => Err(Error::RetirementCancelled(id.0)),
            (_, Some(Error::Stranded { partitions, held_back: 0 }))
                if is_clean && was_announced(&partitions) =>
            {
                Err(Error::Stranded { partitions, held_back: 0 })
            }
            _ => Ok((!is_empty || !is_clean).then_some(progress)),
        }
    }

    async fn progress(&self, admin: &Admin, taken: &Taken, status: Status) -> Result<Progress> {
        let is_retiring = |id: &&NodeId| self.brokers.contains(id);
        let listed = taken.snapshot.partitions().flat_map(|(.., partition)| &partition.replicas);
        let unlisted = taken.unlisted.iter().filter(is_retiring).count();
        let stranded = Stranded::find(&taken.snapshot, &self.brokers);
        // Check the snapshot for reassignments, because the status also lists moves that a repair has kept from
        // starting.
        let is_moving = taken.snapshot.partitions().any(|(.., partition)| partition.is_reassigning());
        let removals = if is_moving { Removals::new() } else { removals(&taken.snapshot, &self.brokers) };
        let awaited = find_awaited(admin, &removals, TIMEOUT).await?;
        let awaited_replicas = awaited.0.keys().map(|of| removals[of].len()).sum();
        let replicas = listed.filter(is_retiring).count() + unlisted;
        Ok(Progress { replicas, unlisted, stranded, awaited, awaited_replicas, status })
    }
}

/// Returns the replicas that a retirement removes from the partitions that have a leader.
fn removals(snapshot: &Snapshot, brokers: &BTreeSet<NodeId>) -> Removals {
    let led = snapshot.partitions().filter(|(.., partition)| partition.leader.is_some());
    led.map(|((_, index), topic, partition)| {
        let removed = partition.replicas.iter().copied().filter(|id| brokers.contains(id));
        (TopicPartition::new(topic.name.clone(), index), removed.collect())
    })
    .collect()
}

/// Returns the removals that a repair is known to block. Brokers that do not respond are ignored here, because the
/// balancer's loop checks each move again before it starts it.
async fn find_awaited(admin: &Admin, removals: &Removals, timeout: Duration) -> Result<Obstacles> {
    Ok(Obstacles::find(admin.client(), removals, timeout).await?.only_awaited())
}

/// Returns what an operator can do about stranded partitions, first without a loss of records.
pub fn remedy(stranded: &Stranded) -> String {
    let down = Vec::from_iter(&stranded.brokers_down);
    let (recover, replace) = match down.len() {
        0 => ("repair the offline log directory".to_owned(), "replace the disk"),
        1 => (format!("start broker {}", down[0]), "start the broker with an empty disk"),
        _ => (format!("start brokers {}", list(&down)), "start the brokers with empty disks"),
    };
    let elect = match stranded.has_candidate {
        true => "elect a replica that is behind with `ottla elect unclean`, ",
        false => "",
    };
    format!(
        "{recover}, and the retirement moves the rest. To give up the records instead, {elect}{replace}, or delete the \
         topic with `ottla topics delete`"
    )
}

/// Does what [`Retirement::start`] does, for a caller that has run [`ottla_balancer::check_retirement`] itself.
pub async fn start(admin: &Admin, brokers: &BTreeSet<NodeId>, timeout: Duration) -> Result<()> {
    Edit { list: RETIRING, operation: Operation::Append, brokers }.apply(admin, timeout).await
}

/// Ends the retirement of brokers, and returns those that were retiring. Moves in progress finish, and replicas that
/// have moved stay where they are.
pub async fn cancel(
    admin: &Admin,
    brokers: &BTreeSet<NodeId>,
    timeout: Duration,
) -> Result<BTreeSet<NodeId>> {
    Edit::remove(admin, RETIRING, brokers, timeout).await
}
