//! A broker's open client connections, and the totals of the clients that have closed some.
//!
//! The table is locked when a connection opens, closes or changes its client id, and never for counting. A connection's
//! counts move to its client's totals under that lock, so a reader sees them exactly once.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ottla_protocol::Str;
use parking_lot::Mutex;

use super::connection::{ConnectionMeter, Reading, shortened};

/// The most clients whose closed connections are remembered.
const CLOSED_CLIENTS_MAX: usize = 1000;

/// The clients of one broker.
#[derive(Default)]
pub struct ClientTable(Mutex<State>);

/// The identity of a client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientKey {
    pub principal: Str,
    pub client_id: Str,
    pub host: IpAddr,
}

/// One open connection, or all closed connections of a client.
pub struct ClientEntry {
    pub client: ClientKey,
    /// The id and the client's port of an open connection.
    pub connection: Option<(u64, u16)>,
    pub reading: Reading,
}

#[derive(Default)]
struct State {
    open: BTreeMap<u64, Open>,
    /// The totals, each with its key in `by_age`.
    closed: BTreeMap<ClientKey, (u64, Reading)>,
    by_age: BTreeMap<u64, ClientKey>,
    /// The requests of all closed connections, including those of evicted clients.
    closed_requests: u64,
}

#[derive(Clone)]
struct Open {
    client: ClientKey,
    port: u16,
    meter: Arc<ConnectionMeter>,
}

/// A connection's place in the table. Dropping it closes the connection there.
pub struct ListedConnection<'a> {
    table: &'a ClientTable,
    id: u64,
}

impl ClientTable {
    /// Lists a connection, at first with an empty client id.
    pub fn open(
        &self,
        id: u64,
        peer: SocketAddr,
        principal: &str,
        meter: &Arc<ConnectionMeter>,
    ) -> ListedConnection<'_> {
        let (principal, host) = (shortened(principal), peer.ip().to_canonical());
        let client = ClientKey { principal, client_id: Str::default(), host };
        self.0.lock().open.insert(id, Open { client, port: peer.port(), meter: Arc::clone(meter) });
        ListedConnection { table: self, id }
    }

    /// Returns the closed clients, oldest first, and then the open connections.
    pub fn entries(&self) -> Vec<ClientEntry> {
        let state = self.0.lock();
        let closed = state.by_age.values().map(|client| ClientEntry {
            client: client.clone(),
            connection: None,
            reading: state.closed[client].1.clone(),
        });
        let open =
            state.open.iter().filter(|(_, open)| !open.meter.is_replica()).map(|(id, open)| ClientEntry {
                client: open.client.clone(),
                connection: Some((*id, open.port)),
                reading: open.meter.read(),
            });
        closed.chain(open).collect()
    }

    /// Returns the number of requests since the start.
    pub fn requests(&self) -> u64 {
        let state = self.0.lock();
        state.closed_requests + state.open.values().map(|open| open.meter.requests()).sum::<u64>()
    }

    /// Returns the number of closed clients, and its limit.
    pub fn closed_usage(&self) -> (usize, usize) {
        (self.0.lock().closed.len(), CLOSED_CLIENTS_MAX)
    }
}

impl State {
    /// Moves the counts of a connection to the totals of its client.
    fn settle(&mut self, Open { client, meter, .. }: Open) {
        let reading = meter.take();
        self.closed_requests += reading.requests;
        if reading.requests == 0 || meter.is_replica() {
            return;
        }
        let age = self.by_age.last_key_value().map_or(1, |(newest, _)| newest + 1);
        let (previous_age, totals) = self.closed.entry(client.clone()).or_default();
        totals.add(reading);
        self.by_age.remove(&std::mem::replace(previous_age, age));
        self.by_age.insert(age, client);
        if self.closed.len() > CLOSED_CLIENTS_MAX
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.closed.remove(&oldest);
        }
    }
}

impl ListedConnection<'_> {
    /// Attributes all further requests to another client id. The earlier ones count as those of a closed connection.
    #[cold]
    pub fn rename(&self, client_id: &str) {
        let (client_id, mut state) = (shortened(client_id), self.table.0.lock());
        let Some(open) = state.open.get_mut(&self.id) else { return };
        let before = open.clone();
        open.client.client_id = client_id;
        state.settle(before);
    }
}

impl Drop for ListedConnection<'_> {
    fn drop(&mut self) {
        let mut state = self.table.0.lock();
        if let Some(open) = state.open.remove(&self.id) {
            state.settle(open);
        }
    }
}
