//! The operator, which sets up both clusters and switches between them while the faults go on.

use std::time::Duration;

use ottla_metadata::configs::mirrors::MirrorState::{Mirroring, Paused, Stopped};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::counts::Event;
use super::divergence::{self, Divergence};
use super::groups::Groups;
use super::history::{Mirror, Term, primary};
use super::link::{CONTROLLER, Link, Status};
use super::producer::Producer;
use super::state::{Actor, COMPACTED, DATA, TOPICS};
use crate::cluster::client::{GROUP_KEY, TRANSACTION_KEY};
use crate::cluster::run::WAIT_MS_MAX;
use crate::cluster::session::{Partition, Phase};
use crate::cluster::topics::{OFFSETS_PARTITIONS, OFFSETS_TOPIC, STATE_PARTITIONS, STATE_TOPIC};
use crate::planted_bug::PlantedBug;

/// Segments of about twenty batches, so that transactions span them and the cleaner has work.
const SMALL_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "2000");
const TRANSACTIONAL_IDS: [&str; 2] = ["producer-0", "producer-1"];
const IDEMPOTENT_PRODUCERS: usize = 2;
/// How many records a term must have acknowledged to count as working.
const ACKNOWLEDGEMENTS_MIN: usize = 20;
const BETWEEN_MOVES_MS_MAX: i64 = 2_500;
const BETWEEN_VERIFICATIONS_MS_MAX: i64 = 1_000;

/// What happens in a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub fault_ms: u64,
    divergence: Option<Divergence>,
    /// Whether the first switch is a failover. The second is always planned.
    is_forced: bool,
    end: End,
    planted_bug: Option<PlantedBug>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The west is the primary, and the east is left as it was.
    Switched,
    /// The east mirrors the west.
    Reversed,
    /// The east has mirrored the west, and is the primary again.
    SwitchedBack,
}

impl Plan {
    /// Returns the plan of a seed. Any 30 consecutive seeds have every plan.
    pub fn of(seed: u64, seconds: u64, planted_bug: Option<PlantedBug>) -> Self {
        let end = [End::Reversed, End::SwitchedBack, End::Switched][(seed % 3) as usize];
        let divergence = match seed % 10 {
            0 | 5 => Some(Divergence::Erased),
            1 => Some(Divergence::Kept),
            6 => Some(Divergence::Hidden),
            _ => None,
        };
        Self { fault_ms: seconds * 1000, divergence, is_forced: seed % 2 == 1, end, planted_bug }
    }
}

struct Operator {
    plan: Plan,
    /// By site.
    links: [Link; 2],
    /// The producers of each term.
    clients: Vec<Vec<JoinHandle<()>>>,
    /// The consumers of each term.
    groups: Vec<Groups>,
}

/// Carries out a plan, and stops all clients after the faults have ended.
pub async fn operate(actors: [Actor; 2], plan: Plan) {
    let mut operator =
        Operator { plan, links: actors.map(Link::new), clients: Vec::new(), groups: Vec::new() };
    let share = Duration::from_millis(plan.fault_ms / 8);
    operator.set_up().await;
    operator.start_producers();
    operator.watch(0);
    operator.start_consumers().await;
    sleep(share).await;
    if operator.links[1].actor.session.chance(300) {
        operator.links[1].change_state(&TOPICS, Mirroring, Paused).await;
        operator.links[1].actor.count(Event::Pause);
        operator.links[1].actor.pause(1_000).await;
        operator.links[1].change_state(&TOPICS, Paused, Mirroring).await;
    }
    operator.switch(0, share).await;
    if plan.end != End::Switched {
        operator.reverse().await;
    }
    if plan.end == End::SwitchedBack {
        operator.switch(1, share).await;
    }
    while operator.links[0].actor.session.phase() == Phase::Faults {
        operator.links[0].actor.pause(100).await;
    }
    let last = operator.clients.len() - 1;
    operator.await_progress(last).await;
    for term in 0..=last {
        operator.close(term).await;
        operator.groups[term].stop_in_primary(&operator.links[primary(term) as usize].actor).await;
    }
    operator.links[0].actor.history().is_finished = true;
}

/// Returns the client of a term's primary, and the link of its mirror.
fn sides(links: &mut [Link; 2], term: usize) -> (&mut Actor, &mut Link) {
    let [east, west] = links;
    if east.actor.site == primary(term) { (&mut east.actor, west) } else { (&mut west.actor, east) }
}

impl Operator {
    async fn set_up(&mut self) {
        for Link { actor, .. } in &mut self.links {
            actor.begin_step("the internal topics have not been created".to_owned());
            for (key_type, topic, count) in [
                (TRANSACTION_KEY, STATE_TOPIC, STATE_PARTITIONS),
                (GROUP_KEY, OFFSETS_TOPIC, OFFSETS_PARTITIONS),
            ] {
                actor.session.client.find_coordinator(key_type, "any").await;
                for index in 0..count {
                    actor.find_leader(Partition::new(topic, index)).await;
                }
            }
        }
        let (east, west) = sides(&mut self.links, 0);
        west.create().await;
        if let Some(divergence) = self.plan.divergence {
            divergence::run(east, west, divergence, self.plan.planted_bug).await;
        }
        east.begin_step("the topics have not been created".to_owned());
        for partitions in DATA.chunk_by(|one, other| one.topic == other.topic) {
            let (first, count) = (partitions[0], partitions.len() as i32);
            let configs =
                [SMALL_SEGMENTS, ("cleanup.policy", if first == COMPACTED { "compact" } else { "delete" })];
            east.session.client.create_with(first.topic, count, &configs).await;
        }
        west.start(&TOPICS).await;
        west.wait(&DATA, "has not started", Status::is_copying).await;
        // The mirror does not copy this config.
        west.edit_topics(&TOPICS, vec![(SMALL_SEGMENTS.0.to_owned(), Some(SMALL_SEGMENTS.1.to_owned()))])
            .await;
        for Link { actor, .. } in &mut self.links {
            for partition in DATA {
                actor.find_leader(partition).await;
            }
            actor.spawn(move_leaders);
        }
    }

    /// Begins the next term.
    fn start_producers(&mut self) {
        let term = self.clients.len();
        let actor = &mut self.links[primary(term) as usize].actor;
        actor.history().terms.push(Term::default());
        let mut clients = vec![actor.spawn(|it| Producer::new(it, term).delete_records())];
        clients
            .extend((0..IDEMPOTENT_PRODUCERS).map(|_| actor.spawn(|it| Producer::new(it, term).produce())));
        clients.extend(
            TRANSACTIONAL_IDS.map(|id| actor.spawn(|it| Producer::new(it, term).produce_transactions(id))),
        );
        self.clients.push(clients);
    }

    /// Starts the consumers and the deletions of the newest term, and waits until its producers make progress.
    async fn start_consumers(&mut self) {
        let term = self.groups.len();
        let (actor, _) = sides(&mut self.links, term);
        actor.history().terms[term].is_deleting = true;
        self.groups.push(Groups::start(actor, term).await);
        self.await_progress(term).await;
    }

    /// Starts the clients that check the mirror of a term.
    fn watch(&mut self, term: usize) {
        let actor = &mut self.links[primary(term + 1) as usize].actor;
        actor.history().terms[term].mirror = Mirror::Running;
        actor.spawn(|actor| watch_progress(Link::new(actor), term));
        actor.spawn(|actor| write_to_mirror(actor, term));
    }

    /// Waits until the producers of a term have written to every partition, and have written and committed more.
    async fn await_progress(&mut self, term: usize) {
        let actor = &mut self.links[primary(term) as usize].actor;
        actor.begin_step(format!("the producers of term {term} make no progress"));
        let counts = |actor: &Actor| {
            let term = &actor.history().terms[term];
            (term.acknowledgements, term.commits)
        };
        let (acknowledgements, commits) = counts(actor);
        let is_unwritten =
            |actor: &Actor| DATA.iter().any(|it| actor.history().acknowledged_end(term, *it) == 0);
        while counts(actor).0 < acknowledgements + ACKNOWLEDGEMENTS_MIN
            || counts(actor).1 == commits
            || is_unwritten(actor)
        {
            actor.pause(100).await;
        }
    }

    /// Stops the producers of a term, and waits until they have exited.
    async fn close(&mut self, term: usize) {
        let actor = &self.links[primary(term) as usize].actor;
        actor.begin_step(format!("the clients of term {term} have not stopped"));
        actor.history().terms[term].is_closed = true;
        for client in std::mem::take(&mut self.clients[term]) {
            client.await.expect("a client has panicked");
        }
    }

    /// Stops the mirror of a term after `delay`, and begins the next term. After a failover, the old term's clients
    /// keep running.
    async fn switch(&mut self, term: usize, delay: Duration) {
        let ((_, link), groups) = (sides(&mut self.links, term), &mut self.groups[term]);
        let is_forced = self.plan.is_forced && term == 0;
        if is_forced {
            groups.await_offsets(&mut link.actor).await;
        }
        if link.actor.session.chance(600) {
            groups.move_early(link).await;
        }
        if link.actor.session.chance(400) {
            groups.add_idle_member(&mut link.actor).await;
        }
        sleep(delay).await;
        if !is_forced {
            self.drain(term).await;
        }
        let (_, link) = sides(&mut self.links, term);
        if is_forced && link.actor.session.chance(600) {
            link.actor.cut_off();
            link.actor.pause(1_000).await;
        }
        link.actor.history().terms[term].mirror = if is_forced { Mirror::Forced } else { Mirror::Stopped };
        link.actor.count(if is_forced { Event::Failover } else { Event::PlannedStop });
        link.stop(&TOPICS).await;
        // The new producers retry until each partition accepts writes.
        self.start_producers();

        let ((source, link), groups) = (sides(&mut self.links, term), &mut self.groups[term]);
        let mut reports = link.wait(&DATA, "has not stopped", |it| it.state == Some(Stopped)).await;
        source.session.state().paused.clear();
        groups.stop_in_mirror(&link.actor).await;
        let is_corrected = |it: &Status| it.state == Some(Stopped) && !it.has_pending_offsets;
        reports.extend(link.wait(&DATA, "has not corrected the offsets", is_corrected).await);
        groups.check_switch(&mut link.actor, &reports).await;
        if is_forced {
            // The faults may have ended before the source was cut off.
            link.actor.net.heal();
        }
        self.start_consumers().await;
    }

    /// Stops the clients of a term, and waits until a planned stop may go ahead.
    ///
    /// The command sees that the source's clients have stopped when its end offsets stand still for 5 s. The operator
    /// saves that time by taking the offsets from the history.
    async fn drain(&mut self, term: usize) {
        self.close(term).await;
        let ((source, link), groups) = (sides(&mut self.links, term), &mut self.groups[term]);
        groups.finish(source).await;
        let ends = DATA.map(|partition| {
            let written = source.history().acknowledged_end(term, partition);
            (partition, written.max(groups.committed_end(source, partition)))
        });
        let has_all = |it: &Status| {
            it.is_copying()
                && ends.iter().any(|(of, end)| *of == it.partition && it.leader.high_watermark >= *end)
                && it.leader.last_stable_offset == it.leader.high_watermark
        };
        let found = link.wait(&DATA, "has not caught up", has_all).await;
        note_progress(&link.actor, term, &found);
        if source.session.chance(400) {
            // Without the controller, no other broker takes over.
            let coordinator = Partition::new(OFFSETS_TOPIC, source.session.pick(&[0, 1]));
            source.find_leader(coordinator).await;
            let paused = vec![source.session.leader(coordinator).node, CONTROLLER];
            source.note(format!("the hosts {paused:?} pause, so that {coordinator} is unavailable"));
            source.session.state().paused = paused;
            source.count(Event::CoordinatorOutage);
        }
        let mut healed_at = None;
        for attempt in 0.. {
            let verification = link.verify(&TOPICS).await;
            if verification.obstacles.is_empty() && verification.differences.is_empty()
                || self.plan.planted_bug == Some(PlantedBug::IgnoreVerification)
            {
                return;
            }
            link.actor.count(Event::DelayedStop);
            source.session.state().paused.clear();
            let is_healed = source.session.phase() != Phase::Faults;
            if is_healed
                && healed_at.get_or_insert_with(Instant::now).elapsed() > Duration::from_millis(WAIT_MS_MAX)
            {
                link.actor.fail(format!("a planned stop never passes its check: {verification:?}"));
            }
            match attempt {
                0 => {}
                // A difference that the first round has not removed may be due to a member.
                1 => groups.stop_in_mirror(&link.actor).await,
                _ => link.actor.pause(BETWEEN_VERIFICATIONS_MS_MAX).await,
            }
        }
    }

    /// Makes the east a mirror of the west. After a failover, its producers may still be running.
    async fn reverse(&mut self) {
        let (west, east) = sides(&mut self.links, 1);
        self.groups[0].stop_in_primary(&east.actor).await;
        east.create().await;
        if !self.plan.is_forced || west.session.chance(600) {
            self.close(0).await;
            self.preview().await;
        }
        let ((_, east), groups) = (sides(&mut self.links, 1), &mut self.groups[1]);
        if east.actor.session.chance(400) {
            groups.add_idle_member(&mut east.actor).await;
        }
        east.actor.history().terms[0].is_fenced = true;
        east.actor.session.state().is_aligned = true;
        east.start_truncating(&TOPICS).await;
        for Status { partition, leader, .. } in
            east.wait(&DATA, "has not been aligned", Status::is_copying).await
        {
            // A deposed leader still has the records that the alignment has deleted.
            east.actor.await_epoch(partition, leader.leader_epoch).await;
        }
        east.actor.session.state().kept.clear();
        east.actor.history().terms[1].is_deleting = true;
        east.actor.count(Event::Reversal);
        groups.check_alignment(&mut east.actor).await;
        self.close(0).await;
        self.watch(1);
    }

    /// Previews the alignment of the east, and has the simulation check that it keeps what the preview does.
    async fn preview(&mut self) {
        for (term, link) in self.links.iter_mut().enumerate() {
            Producer::new(link.actor.fork(), term).suspend_deletions().await;
        }
        let east = &mut self.links[0];
        for (partition, it) in east.preview(&DATA).await {
            let end = it.alignment_offset.min(it.log_end_offset);
            let kept = it.log_start_offset + it.skipped_offsets..end;
            east.actor.note(format!("the preview keeps the offsets {kept:?} of {partition}"));
            if !kept.is_empty() {
                east.actor.session.state().kept.insert(partition, (it.leader_epoch, kept));
                east.actor.count(Event::Preview);
            }
        }
    }
}

fn is_mirroring(actor: &Actor, term: usize) -> bool {
    let history = actor.history();
    history.terms[term].mirror == Mirror::Running && !history.is_finished
}

fn note_progress(actor: &Actor, term: usize, found: &[Status]) {
    let mut history = actor.history();
    for status in found.iter().filter(|status| matches!(status.state, Some(Mirroring | Paused))) {
        // An empty log has nothing to read. Its leader may have skipped offsets that its followers have not.
        if status.leader.high_watermark == status.leader.log_start_offset {
            continue;
        }
        let known = history.terms[term].progress.entry(status.partition).or_default();
        known.high_watermark = known.high_watermark.max(status.leader.high_watermark);
        known.last_stable_offset = known.last_stable_offset.max(status.leader.last_stable_offset);
    }
}

/// Records the progress of a mirror. No fault makes the source lose a committed record, so no partition may fail.
async fn watch_progress(mut link: Link, term: usize) {
    loop {
        let found = link.poll(&DATA).await;
        if !is_mirroring(&link.actor, term) {
            return;
        }
        if let Some(Status { partition, leader, .. }) = found.iter().find(|status| status.leader.is_failed) {
            link.actor
                .fail(format!("{partition} has failed, although its source has not diverged: {leader:?}"));
        }
        note_progress(&link.actor, term, &found);
    }
}

/// Produces to a mirror topic, which must reject that. The records belong to the next term, in case they arrive late.
async fn write_to_mirror(mut actor: Actor, term: usize) {
    let mut producer = Producer::new(actor.fork(), term + 1);
    while is_mirroring(&actor, term) {
        match producer.produce_one(DATA[0], 0).await {
            Ok(()) if is_mirroring(&actor, term) => {
                actor.fail(format!("the mirror of {} accepts a write", DATA[0]))
            }
            Err(error) if !error.is_retriable() => actor.count(Event::RejectedWrite),
            _ => {}
        }
        actor.pause(2_000).await;
    }
}

async fn move_leaders(mut actor: Actor) {
    while actor.session.phase() == Phase::Faults {
        let partition = actor.session.pick(&DATA);
        actor.session.change_leader(partition).await;
        actor.pause(BETWEEN_MOVES_MS_MAX).await;
    }
}
