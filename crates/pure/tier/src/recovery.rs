//! Whether a leader may serve its log. `docs/adr/0035-the-tier-stops-when-in-doubt.md` has the table.

use crate::owner::Owner;
use crate::relation::Relation;

/// What a leader knows of its log without the tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogState {
    Intact,
    /// It is empty, has lost its end, or an unclean election has chosen it.
    Suspect,
    /// It has no leader epoch, and has just been created or is known to have had records.
    Lost,
}

/// All that the decision depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Evidence {
    pub log: LogState,
    /// The segments that `__remote_log_metadata` lists.
    pub catalog: Relation,
    /// The segments that only the store has.
    pub store: Relation,
    pub owner: Owner,
    /// Whether another copy of the cluster has ever used the store. Its segments outlast an adoption.
    pub has_diverged: bool,
    /// Whether a conflict has been found before, and has not ended.
    pub has_conflict: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Catalog,
    Store,
}

/// What a leader does with its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    Serve,
    /// A leader that has not begun to serve holds its requests until there is more evidence.
    Wait,
    /// It replaces its local records by the tier, up to the newest segment of this source.
    Continue(Source),
    /// It rejects writes and deletes nothing, until an operator decides.
    Conflict,
}

impl Evidence {
    pub fn decide(&self) -> Recovery {
        use Relation::{Agrees, Ahead, Differs, Empty, Unknown};
        let store = if self.owner.has_own_logs() { self.store } else { Unknown };
        let owner =
            if self.has_diverged && self.owner == Owner::Confirmed { Owner::OlderCopy } else { self.owner };
        match (self.catalog, store, owner) {
            (Differs, ..) => Recovery::Conflict,
            (Unknown, ..) | (_, Unknown | Ahead | Differs, _) if self.has_conflict => Recovery::Conflict,
            // The catalog may explain the segments, and a running rival would make them another cluster's.
            (Unknown, Differs, _) | (Unknown, Ahead, Owner::OlderCopy) => Recovery::Wait,
            (_, Ahead | Differs, Owner::Vacant | Owner::Pending) => Recovery::Wait,
            // An older copy of the metadata assigns the leader epochs and producer ids of those segments again.
            (_, Differs, _) | (_, Ahead, Owner::OlderCopy) => Recovery::Conflict,
            (_, Ahead, _) => Recovery::Continue(Source::Store),
            (Ahead, ..) => Recovery::Continue(Source::Catalog),
            (Unknown, Unknown, _) if self.log != LogState::Intact => Recovery::Wait,
            // The catalog may have been on the same disk.
            (Empty, Unknown, _) if self.log == LogState::Lost => Recovery::Wait,
            (Unknown | Empty | Agrees, Unknown | Empty | Agrees, _) => Recovery::Serve,
        }
    }
}
