//! Divides the process's file descriptors, so that connections never take those of log files or of the quorum.

use rustix::process::{Resource, getrlimit};

/// Returns the maximum number of file descriptors that the process may have open.
pub fn descriptors_max() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX))
}

/// The shares of the file descriptor limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DescriptorShares {
    pub log_files: usize,
    /// For the metadata log, checkpoints, outbound connections and the connections of other nodes.
    pub reserved: usize,
    pub client_connections: usize,
}

impl DescriptorShares {
    pub fn of(limit: usize) -> Self {
        let log_files = (limit / 4).max(64);
        let reserved = (limit / 8).min(128);
        // Below 86 descriptors the shares exceed the limit, because a node must still accept some clients.
        let client_connections = limit.saturating_sub(log_files + reserved).max(limit / 8);
        Self { log_files, reserved, client_connections }
    }

    /// Takes the descriptors of the HTTP listeners' connections from those of clients, and returns the number for each.
    pub fn take_for_http(&mut self, listeners: usize) -> usize {
        let most = ottla_http::Limits::default().connections_max * listeners;
        let connections = (self.client_connections / 10).max(4).min(most);
        self.client_connections = self.client_connections.saturating_sub(connections);
        (connections / listeners.max(1)).max(2)
    }
}
