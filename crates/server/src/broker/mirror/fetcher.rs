//! A mirror's fetcher: one connection to a broker of the source, and the loop that fetches its partitions.
//!
//! With a backlog, two requests for different partitions are in flight, so that the source sends one response while the
//! other is being written and its successor is on the way. Without one, a single request waits for new records.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_model::Offset;
use ottla_protocol::Records;
use ottla_protocol::api::fetch::PartitionData;
use ottla_rpc::NodeAddress;
use ottla_runtime::threads::Seat;
use ottla_timers::Timer;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep};

use super::led::{Problem, Returns};
use super::position::Position;
use super::source::{Fetched, Link, SentFetch, Source, Wanted};
use super::throttle::Throttle;

const IN_FLIGHT_MAX: usize = 2;
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The wait of a fetch while a partition is held for its replicas, which delays its release.
const WAIT_WHILE_HELD: Duration = Duration::from_millis(20);
/// How often a held partition is fetched all the same, to learn the source's end offset.
const HELD_INTERVAL: Duration = Duration::from_secs(1);
/// The size of the first responses on a connection, and the least that a partition may take of a larger one.
const BYTES_MIN: usize = 1 << 20;
/// The time of a response above which the next ones are smaller, so that a slow link does not reach the timeout.
const SLOW_RESPONSE: Duration = Duration::from_secs(2);

pub struct Fetcher {
    source: Arc<Source>,
    address: NodeAddress,
    throttle: Arc<Throttle>,
    returns: Returns,
    /// The partitions that are in no request, by the number of their turn. One that has received records gets a later
    /// turn, because only the first of a response may exceed the size limits.
    ready: BTreeMap<u64, Entry>,
    turns: u64,
    in_flight: VecDeque<InFlight>,
    /// The size limit of the next response.
    response_bytes: usize,
}

struct Entry {
    position: Position,
    fetched_at: Option<Instant>,
}

struct InFlight {
    sent: SentFetch,
    sent_at: Instant,
    /// With their turns, in the order of the request.
    entries: Vec<(u64, Entry)>,
}

impl Fetcher {
    pub fn new(source: Arc<Source>, address: NodeAddress, throttle: Arc<Throttle>, returns: Returns) -> Self {
        let (ready, in_flight) = Default::default();
        Self { source, address, throttle, returns, ready, turns: 0, in_flight, response_bytes: BYTES_MIN }
    }

    /// Fetches the partitions that arrive in `inbox`. It has a connection only while it has partitions.
    pub async fn run(mut self, mut inbox: UnboundedReceiver<Position>, seat: Arc<Seat>) {
        while let Some(position) = inbox.recv().await {
            self.add(Entry { position, fetched_at: None });
            if let Err(problem) = self.fetch_all(&mut inbox, &seat).await {
                let sent = self.in_flight.drain(..).flat_map(|it| it.entries);
                let all = sent.chain(std::mem::take(&mut self.ready)).map(|(_, it)| it.position);
                let queued = std::iter::from_fn(|| inbox.try_recv().ok());
                all.chain(queued).for_each(|position| self.returns.retry(position.led, problem.clone()));
            }
        }
    }

    fn add(&mut self, entry: Entry) {
        self.turns += 1;
        self.ready.insert(self.turns, entry);
    }

    async fn fetch_all(
        &mut self,
        inbox: &mut UnboundedReceiver<Position>,
        seat: &Seat,
    ) -> Result<(), Problem> {
        let (mut link, mut has_moved) = (self.source.connect(&self.address).await?, true);
        self.response_bytes = BYTES_MIN;
        loop {
            while let Ok(position) = inbox.try_recv() {
                self.add(Entry { position, fetched_at: None });
            }
            self.ready.retain(|_, it| it.position.led.is_current());
            if self.ready.is_empty() && self.in_flight.is_empty() {
                return Ok(());
            }
            if seat.take_move() | std::mem::take(&mut has_moved) {
                link.move_here(self.source.broker.network_threads.pool(seat));
            }
            if !self.ready.values().any(|it| it.position.needs_range) {
                while self.in_flight.len() < IN_FLIGHT_MAX && self.send(&mut link).await? {}
            } else if self.in_flight.is_empty() {
                self.list_ranges(&mut link).await?;
                continue;
            }
            match self.in_flight.is_empty() {
                true => sleep(WAIT_WHILE_HELD).await,
                false => self.receive(&mut link).await?,
            }
        }
    }

    /// Sends a request if one is due. Returns whether it has.
    async fn send(&mut self, link: &mut Link) -> Result<bool, Problem> {
        let now = Instant::now();
        let Ok(allowed) = self.throttle.allowance(now) else { return Ok(false) };
        let max_bytes = self.response_bytes.min(self.source.settings.fetch_bytes_max).min(allowed);
        let sent = self.in_flight.iter().flat_map(|it| &it.entries).map(|(_, entry)| entry);
        let backlogged = self.ready.values().chain(sent).filter(|it| it.position.has_more).count();
        let (share, mut taken, mut any_held) = (backlogged.div_ceil(IN_FLIGHT_MAX), 0, false);
        let mut chosen = Vec::new();
        for (turn, Entry { position, fetched_at }) in &mut self.ready {
            let is_held = position.check_held(now);
            any_held |= is_held;
            if is_held && fetched_at.is_none_or(|at| now - at >= HELD_INTERVAL) {
                chosen.push((*turn, true));
            } else if !is_held && (!position.has_more || taken < share) {
                taken += usize::from(position.has_more);
                chosen.push((*turn, false));
            }
        }
        // The source handles one request at a time, so one that waits for records would delay the next.
        if chosen.is_empty() || taken == 0 && !self.in_flight.is_empty() {
            return Ok(false);
        }
        let partition_bytes =
            (max_bytes / if taken == 0 { chosen.len() } else { taken }).max(BYTES_MIN).min(max_bytes);
        let wanted = chosen.iter().map(|(turn, is_held)| {
            let position = &self.ready[turn].position;
            let max_bytes = if *is_held { 1 } else { partition_bytes };
            Wanted { route: &position.route, offset: position.fetch_offset(), max_bytes }
        });
        let max_wait = if any_held { WAIT_WHILE_HELD } else { Timer::MirrorLongPoll.or(WAIT_MAX) };
        let sent = link.send_fetch(&wanted.collect::<Vec<_>>(), max_bytes, max_wait).await?;
        let entries = chosen.iter().filter_map(|(turn, _)| self.ready.remove_entry(turn)).collect();
        self.in_flight.push_back(InFlight { sent, sent_at: now, entries });
        Ok(true)
    }

    /// Receives the oldest response, and appends its records.
    async fn receive(&mut self, link: &mut Link) -> Result<(), Problem> {
        let Some(oldest) = self.in_flight.front() else { return Ok(()) };
        let Fetched { partitions: response, throttle } = link.receive_fetch(&oldest.sent).await?;
        if !throttle.is_zero() {
            let sent = self.in_flight.iter().flat_map(|it| &it.entries).map(|(_, entry)| entry);
            self.ready.values().chain(sent).for_each(|entry| entry.position.led.note_throttle(throttle));
        }
        let Some(InFlight { sent_at, entries, .. }) = self.in_flight.pop_front() else { return Ok(()) };
        let size = |data: &PartitionData| data.records.as_ref().map_or(0, Records::len);
        let (bytes, now) = (response.iter().flatten().map(size).sum(), Instant::now());
        self.throttle.record(bytes, sent_at);
        if now - sent_at > SLOW_RESPONSE {
            self.response_bytes = (self.response_bytes / 2).max(BYTES_MIN);
        } else if now - sent_at < SLOW_RESPONSE / 2 && bytes >= self.response_bytes / 4 {
            self.response_bytes =
                (self.response_bytes * 2).min(self.source.settings.fetch_bytes_max.max(BYTES_MIN));
        }
        for ((turn, mut entry), data) in entries.into_iter().zip(response) {
            let (offset, position) = (entry.position.fetch_offset(), &mut entry.position);
            let applied = match data {
                Some(data) => position.on_data(&self.source.broker, data, link.mask, bytes > 0).await,
                None => Ok(()),
            };
            entry.fetched_at = Some(now);
            match applied {
                Err(problem) => self.returns.retry(entry.position.led, problem),
                Ok(()) if entry.position.fetch_offset() == offset => drop(self.ready.insert(turn, entry)),
                Ok(()) => self.add(entry),
            }
        }
        // A source may respond at once without records, as when compaction has removed those at its end.
        if bytes == 0 && self.in_flight.is_empty() {
            sleep(WAIT_WHILE_HELD.saturating_sub(now - sent_at)).await;
        }
        Ok(())
    }

    /// Lists the source's offsets for the partitions that have fetched outside of them.
    async fn list_ranges(&mut self, link: &mut Link) -> Result<(), Problem> {
        let needing = self.ready.iter().filter(|(_, it)| it.position.needs_range);
        let (turns, routes): (Vec<u64>, Vec<_>) =
            needing.map(|(turn, it)| (*turn, &it.position.route)).unzip();
        // A diverged partition passes no local end, so that its retries need no confirmation of the source's leader.
        // That confirmation would delay the other partitions.
        let positions = turns.iter().map(|turn| &self.ready[turn].position);
        let ends: Vec<_> =
            positions.map(|it| if it.led.divergence().is_some() { Offset::NONE } else { it.end }).collect();
        let ranges = self.source.ranges(link, &routes, &ends).await?;
        for (turn, range) in turns.into_iter().zip(ranges) {
            let Some(mut entry) = self.ready.remove(&turn) else { continue };
            match async { entry.position.on_range(range?).await }.await {
                Ok(()) => drop(self.ready.insert(turn, entry)),
                Err(problem) => self.returns.retry(entry.position.led, problem),
            }
        }
        Ok(())
    }
}
