//! Drives a workload whose clients use a [`Session`]: dense faults, recovery, and waiting for a state.

use std::time::Duration;

use ottla_rpc::RpcNetwork;

use super::client::Client;
use super::faults;
use super::layout::BROKERS;
use super::session::{Checker, Phase, Session, Shared, State};
use super::world::{CLIENTS, World};

pub const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_200);
/// The initial network delay. It keeps many requests in flight when a fault strikes.
pub const DELAY_MS_MAX: i64 = 10;
/// How long a fault waits for its trigger.
const FAULT_WAIT_MS_MAX: u64 = 200;
/// How long a cluster without faults may take to reach each awaited state. It exceeds the 30 s after which
/// a broker gives up on a marker.
pub const WAIT_MS_MAX: u64 = 40_000;

pub struct Run<'a, C> {
    pub world: &'a mut World,
    pub shared: Shared<C>,
    /// The session from which all others are forked.
    pub session: Session<C>,
    /// Inspects the cluster after every step, and reports violations to the journal.
    pub observe: fn(&World, &mut C),
}

impl<'a, C: Checker> Run<'a, C> {
    pub fn new(world: &'a mut World) -> Self {
        let rpc = RpcNetwork::over(world.net.of(CLIENTS));
        let mut client = Client::new(rpc, BROKERS, world.random.number(), world.ledger.clone(), -1);
        client.request_timeout = REQUEST_TIMEOUT;
        let session = Session::new(client);
        Self { world, shared: session.shared.clone(), session, observe: |_, _| {} }
    }

    /// Injects about one fault per second. Each strikes shortly after the counter that `trigger` reads has changed.
    pub fn inject_faults(&mut self, ms: u64, trigger: fn(&C) -> usize) -> Result<(), String> {
        self.world.net.set_delay(DELAY_MS_MAX);
        let end_ms = self.world.now_ms + ms;
        while self.world.now_ms < end_ms {
            let quiet_ms = self.world.duration(200, 3_000);
            self.advance(quiet_ms)?;
            let (sent, deadline) = (trigger(&self.shared.lock()), self.world.now_ms + FAULT_WAIT_MS_MAX);
            while self.world.now_ms < deadline && trigger(&self.shared.lock()) == sent {
                self.advance(1)?;
            }
            let delay_ms = self.world.random.below(6 * DELAY_MS_MAX) as u64;
            self.advance(delay_ms)?;
            // The clients need most of the cluster, so cuts must not accumulate.
            if self.world.random.chance(400) {
                self.world.note("links heal".to_owned());
                self.world.net.heal();
            }
            faults::inject(self.world);
        }
        Ok(())
    }

    pub fn heal(&mut self) {
        self.world.heal();
        self.shared.lock().phase = Phase::Healed;
    }

    /// Waits until all replicas are in sync, and then until all clients have exited.
    pub fn stop_clients(&mut self) -> Result<(), String> {
        self.wait(|world, _| (!world.is_whole()).then(|| "replicas are not in sync".to_owned()))?;
        self.shared.lock().phase = Phase::Stopping;
        self.wait(|_, state| {
            (state.running > 0).then(|| format!("{} clients have not stopped", state.running))
        })
    }

    /// Runs the simulation until `obstacle` returns `None`. Fails with the obstacle if that takes too long.
    pub fn wait(&mut self, obstacle: impl Fn(&World, &State<C>) -> Option<String>) -> Result<(), String> {
        let deadline = self.world.now_ms + WAIT_MS_MAX;
        loop {
            let Some(obstacle) = obstacle(self.world, &self.shared.lock()) else { return Ok(()) };
            if self.world.now_ms >= deadline {
                return Err(format!("after {WAIT_MS_MAX} ms without faults, {obstacle}"));
            }
            self.advance(50)?;
        }
    }

    pub fn advance(&mut self, ms: u64) -> Result<(), String> {
        (0..ms).try_for_each(|_| self.world.step().and_then(|()| self.check()))
    }

    /// Moves the clients' events to the event log, and returns the first violation.
    pub fn check(&mut self) -> Result<(), String> {
        let mut state = self.shared.lock();
        (self.observe)(self.world, &mut state);
        let journal = state.journal();
        while let Some(line) = journal.event_log.pop_front() {
            self.world.note(line);
        }
        journal.violation.clone().map_or(Ok(()), Err)
    }
}
