//! Drives a workload whose clients use a [`Session`]: steps the world, and waits for a state.

use std::time::Duration;

use ottla_rpc::RpcNetwork;

use super::client::Client;

use super::session::{Checker, Phase, Session, Shared, State};
use super::world::{CLIENTS, World};

pub const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_200);
/// The initial network delay. It keeps many requests in flight when a fault strikes.
pub const DELAY_MS_MAX: i64 = 10;

/// How long a cluster without faults may take to reach each awaited state. It exceeds the 30 s after which
/// a broker gives up on a marker.
pub const WAIT_MS_MAX: u64 = 40_000;

pub struct Run<'a, C> {
    pub world: &'a mut World,
    pub shared: Shared<C>,
    /// The session from which all others are forked.
    pub session: Session<C>,
    /// Inspects the cluster after every step, and reports violations to the journal.
    pub observe: fn(&mut World, &mut C),
}

impl<'a, C: Checker> Run<'a, C> {
    pub fn new(world: &'a mut World) -> Self {
        let rpc = RpcNetwork::over(world.net.of(CLIENTS));
        let mut client = Client::new(rpc, world.brokers, world.random.number(), world.ledger.clone(), -1);
        client.request_timeout = REQUEST_TIMEOUT;
        let session = Session::new(client);
        Self { world, shared: session.shared.clone(), session, observe: |_, _| {} }
    }

    pub fn heal(&mut self) {
        self.world.heal();
        self.shared.lock().phase = Phase::Healed;
    }

    /// Runs the simulation until `obstacle` returns `None`. Fails with the obstacle if that takes too long.
    pub fn wait(&mut self, obstacle: impl Fn(&World, &mut State<C>) -> Option<String>) -> Result<(), String> {
        let mut deadline = self.world.now_ms + WAIT_MS_MAX;
        loop {
            let Some(obstacle) = obstacle(self.world, &mut self.shared.lock()) else { return Ok(()) };
            if std::mem::take(&mut self.shared.lock().has_progressed) {
                deadline = self.world.now_ms + WAIT_MS_MAX;
            } else if self.world.now_ms >= deadline {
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
