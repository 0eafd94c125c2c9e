//! Decides whether this cluster owns the object store. `docs/adr/0035-the-tier-stops-when-in-doubt.md` has the decision
//! table.

/// The outcome of a check that may not have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    Unknown,
    Passed,
    Failed,
}

/// The state of a broker's own lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tenure {
    Unknown,
    /// It is missing, released or expired.
    Free,
    /// Another process that has written it, or a broker that does not know this process, may still be running.
    Expiring,
    /// This process has written it, and the metadata records that.
    Held,
}

/// The state of another copy of this cluster that uses the same store, as the brokers' leases show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rival {
    None,
    /// A lease cannot be read.
    Unknown,
    Stopped,
    /// Its lease has neither changed nor expired yet.
    Silent,
    /// This process has seen it renew a lease.
    Running,
}

/// The results of the checks from which a broker decides whether its cluster owns the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claims {
    /// Whether the store has this cluster's marker, and no other cluster has taken the store over. A cluster that takes
    /// over names itself in the marker as the successor.
    pub marker: Check,
    /// Whether no other copy of the cluster has written the backup.
    pub backup: Check,
    pub rival: Rival,
    pub tenure: Tenure,
    /// Whether the store has the leases that the other brokers have recorded.
    pub sharing: Check,
}

/// The relation of a broker to its store. Only [`Self::Confirmed`] lets it copy, delete and apply local retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    Confirmed,
    /// The broker must take its lease.
    Vacant,
    /// The broker watches a lease to see whether its writer is running.
    Pending,
    Unknown,
    /// It is another store, or a restored cluster has taken it over.
    Foreign,
    /// The brokers use different copies of the store.
    Split,
    /// A later state of this cluster has used the store.
    OlderCopy,
    /// Another copy of this cluster is using the store.
    Clone,
}

impl Claims {
    pub fn owner(&self) -> Owner {
        use Check::{Failed, Passed, Unknown};
        match (self.marker, self.rival, self.backup, self.tenure, self.sharing) {
            (Failed, ..) => Owner::Foreign,
            (Unknown, ..) | (_, Rival::Unknown, ..) => Owner::Unknown,
            (_, Rival::Running, ..) => Owner::Clone,
            (_, Rival::Silent, ..) => Owner::Pending,
            (_, Rival::Stopped, ..) | (_, _, Failed, ..) => Owner::OlderCopy,
            (_, _, Unknown, ..) | (.., Tenure::Unknown, _) => Owner::Unknown,
            (.., Tenure::Expiring, _) => Owner::Pending,
            (.., Tenure::Free, _) => Owner::Vacant,
            (.., Unknown) => Owner::Unknown,
            (.., Failed) => Owner::Split,
            (Passed, Rival::None, Passed, Tenure::Held, Passed) => Owner::Confirmed,
        }
    }
}

impl Owner {
    /// Returns whether the broker writes its lease. In a split, that tells the others which store it has.
    pub fn writes_lease(self) -> bool {
        matches!(self, Self::Confirmed | Self::Vacant | Self::Split)
    }

    /// Returns whether the store's segments are evidence about this cluster's logs.
    pub fn has_own_logs(self) -> bool {
        matches!(self, Self::Confirmed | Self::Vacant | Self::Pending | Self::OlderCopy)
    }
}
