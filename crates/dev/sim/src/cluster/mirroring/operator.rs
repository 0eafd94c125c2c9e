//! The operator, which sets up both clusters and switches between them while the faults go on.

use std::time::Duration;

use ottla_metadata::mirrors::MirrorState::{LogAlignment, Mirroring, Paused, Stopped, Stopping};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::counts::Event;
use super::divergence;
use super::history::{Mirror, Term, primary};
use super::link::{Link, Status};
use super::producer::Producer;
use super::state::{Actor, COMPACTED, DATA, TOPICS};
use crate::cluster::client::TRANSACTION_KEY;
use crate::cluster::session::{Partition, Phase};
use crate::cluster::topics::{STATE_PARTITIONS, STATE_TOPIC};

/// Segments of about twenty batches, so that transactions span them and the cleaner has work.
const SMALL_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "2000");
const TRANSACTIONAL_IDS: [&str; 2] = ["producer-0", "producer-1"];
const IDEMPOTENT_PRODUCERS: usize = 2;
/// How many records a term must have acknowledged to count as working.
const ACKNOWLEDGEMENTS_MIN: usize = 20;
const BETWEEN_MOVES_MS_MAX: i64 = 2_500;

/// What happens in a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub fault_ms: u64,
    has_divergence: bool,
    /// Whether the first switch is a failover. The second is always planned.
    is_forced: bool,
    end: End,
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
    /// Returns the plan of a seed. Any 30 consecutive seeds have every combination.
    pub fn of(seed: u64, seconds: u64) -> Self {
        let end = [End::Reversed, End::SwitchedBack, End::Switched][(seed % 3) as usize];
        Self {
            fault_ms: seconds * 1000,
            has_divergence: seed.is_multiple_of(5),
            is_forced: seed % 2 == 1,
            end,
        }
    }
}

struct Operator {
    /// By site.
    links: [Link; 2],
    /// The clients of each term.
    clients: Vec<Vec<JoinHandle<()>>>,
}

/// Carries out a plan, and stops all clients after the faults have ended.
pub async fn operate(actors: [Actor; 2], plan: Plan) {
    let mut operator = Operator { links: actors.map(Link::new), clients: Vec::new() };
    let share = Duration::from_millis(plan.fault_ms / 8);
    operator.set_up(plan).await;
    operator.begin_term();
    operator.watch(0);
    operator.await_progress(0).await;
    sleep(share).await;
    if operator.links[1].actor.session.chance(300) {
        operator.links[1].set_state(&TOPICS, Paused).await;
        operator.links[1].actor.count(Event::Pause);
        operator.links[1].actor.pause(1_000).await;
        operator.links[1].set_state(&TOPICS, Mirroring).await;
    }
    sleep(share).await;
    operator.switch(0, plan.is_forced).await;
    if plan.end != End::Switched {
        operator.reverse().await;
        sleep(share).await;
    }
    if plan.end == End::SwitchedBack {
        operator.switch(1, false).await;
    }
    while operator.links[0].actor.session.phase() == Phase::Faults {
        operator.links[0].actor.pause(100).await;
    }
    let last = operator.clients.len() - 1;
    operator.await_progress(last).await;
    for term in 0..=last {
        operator.close(term).await;
    }
    operator.links[0].actor.history().is_finished = true;
}

impl Operator {
    async fn set_up(&mut self, plan: Plan) {
        let [east, west] = &mut self.links;
        west.create().await;
        if plan.has_divergence {
            divergence::run(&mut east.actor, west).await;
        }
        east.actor.begin_step("the topics have not been created".to_owned());
        for partitions in DATA.chunk_by(|one, other| one.topic == other.topic) {
            let (first, count) = (partitions[0], partitions.len() as i32);
            let configs =
                [SMALL_SEGMENTS, ("cleanup.policy", if first == COMPACTED { "compact" } else { "delete" })];
            east.actor.session.client.create_with(first.topic, count, &configs).await;
            east.actor.find_leader(first).await;
            west.create_topic(first.topic, count, &configs, east.actor.session.topic_id(first.topic)).await;
        }
        for Link { actor, .. } in &mut self.links {
            actor.session.client.find_coordinator(TRANSACTION_KEY, "any").await;
            let coordinators = (0..STATE_PARTITIONS).map(|index| Partition::new(STATE_TOPIC, index));
            for partition in DATA.into_iter().chain(coordinators) {
                actor.find_leader(partition).await;
            }
            actor.spawn(move_leaders);
        }
    }

    /// Starts the clients of the next term.
    fn begin_term(&mut self) {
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

    /// Stops the clients of a term, and waits until they have exited.
    async fn close(&mut self, term: usize) {
        let actor = &self.links[primary(term) as usize].actor;
        actor.begin_step(format!("the clients of term {term} have not stopped"));
        actor.history().terms[term].is_closed = true;
        for client in std::mem::take(&mut self.clients[term]) {
            client.await.expect("a client has panicked");
        }
    }

    /// Stops the mirror of a term, and begins the next term. After a failover, the old term's producers keep running.
    async fn switch(&mut self, term: usize, is_forced: bool) {
        if !is_forced {
            self.close(term).await;
        }
        let link = &mut self.links[primary(term + 1) as usize];
        if is_forced && link.actor.session.chance(600) {
            link.actor.cut_off();
            link.actor.pause(1_000).await;
        } else if !is_forced {
            let ends =
                DATA.map(|partition| (partition, link.actor.history().acknowledged_end(term, partition)));
            let has_all = |it: &Status| {
                it.state == Some(Mirroring)
                    && ends.iter().any(|(of, end)| *of == it.partition && it.leader.high_watermark >= *end)
                    && it.leader.last_stable_offset == it.leader.high_watermark
            };
            let found = link.wait(&DATA, "has not caught up", has_all).await;
            note_progress(&link.actor, term, &found);
        }
        link.actor.history().terms[term].mirror = if is_forced { Mirror::Forced } else { Mirror::Stopped };
        link.actor.count(if is_forced { Event::Failover } else { Event::PlannedStop });
        link.set_state(&TOPICS, Stopping).await;
        link.finish_step(&DATA, Stopping, Stopped).await;
        self.begin_term();
        self.await_progress(term + 1).await;
    }

    /// Makes the east a mirror of the west.
    async fn reverse(&mut self) {
        let [east, west] = &mut self.links;
        east.create().await;
        east.actor.history().terms[0].is_fenced = true;
        east.actor.session.state().is_aligned = true;
        for topic in TOPICS {
            east.adopt(topic, west.actor.session.topic_id(topic)).await;
        }
        east.finish_step(&DATA, LogAlignment, Mirroring).await;
        east.actor.count(Event::Reversal);
        self.close(0).await;
        self.watch(1);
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
        match producer.produce_one(DATA[0]).await {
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
