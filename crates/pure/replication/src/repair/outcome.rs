//! Determines the outcome of a transaction whose marker is lost, from the records of the transaction coordinator.
//!
//! The coordinator's current state has only the producer's last transaction, and not that transaction's partitions. Its
//! log also has earlier transactions, until compaction removes them, the oldest first.

use ottla_model::ProducerEpoch;

/// A record of `__transaction_state` for the producer.
#[derive(Clone, Copy, Debug)]
pub struct Transition {
    pub epoch: ProducerEpoch,
    pub step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The producer has been initialised, so that no transaction of this epoch precedes the record.
    Initialised,
    /// A transaction includes the partition, and is ongoing.
    Ongoing,
    /// A transaction that includes the partition has been decided. Protocol version 2 has then raised the epoch.
    Decided { is_committed: bool, has_raised_epoch: bool },
}

/// Returns whether a transaction in `epoch` was committed, if `history` proves its outcome. `is_last` says that the
/// partition has no later transaction of its producer.
pub fn is_committed(history: &[Transition], epoch: ProducerEpoch, is_last: bool) -> Option<bool> {
    let decision = |it: &Transition| match it.step {
        Step::Decided { is_committed, .. } => Some(is_committed),
        Step::Initialised | Step::Ongoing => None,
    };
    let is_next_epoch = |it: &Transition| i32::from(it.epoch.0) == i32::from(epoch.0) + 1;
    let is_own = |it: &&Transition| {
        is_next_epoch(it) && matches!(it.step, Step::Decided { has_raised_epoch: true, .. })
    };
    if let Some(own) = history.iter().find(is_own) {
        return decision(own);
    }
    // The coordinator aborts a transaction in the next epoch when it fences the producer.
    let mut candidates =
        history.iter().filter(|it| it.step != Step::Initialised && (it.epoch == epoch || is_next_epoch(it)));
    let last = decision(candidates.next_back()?)?;
    let is_complete = history.iter().any(|it| it.step == Step::Initialised && it.epoch == epoch);
    (is_last || is_complete && candidates.filter_map(decision).all(|it| it == last)).then_some(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is an epoch and a step: `i`, `o`, `c` or `a`, in upper case for protocol version 2.
    fn outcome(history: &str, is_last: bool) -> Option<bool> {
        let transition = |word: &str| {
            let step = match &word[1..] {
                "i" => Step::Initialised,
                "o" => Step::Ongoing,
                end => {
                    Step::Decided { is_committed: "cC".contains(end), has_raised_epoch: "CA".contains(end) }
                }
            };
            Transition { epoch: ProducerEpoch(word[..1].parse().unwrap()), step }
        };
        is_committed(&Vec::from_iter(history.split_whitespace().map(transition)), ProducerEpoch(3), is_last)
    }

    #[test]
    fn epoch_identifies_a_transaction_of_protocol_version_2() {
        assert_eq!(outcome("3A 3o 4C 4o 5A", false), Some(true));
        assert_eq!(outcome("3C 3o 4A 4o 5C", false), Some(false));
        assert_eq!(outcome("4o 5C", true), None);
    }

    #[test]
    fn last_decision_is_that_of_the_last_transaction() {
        assert_eq!(outcome("3a 3o 3c", true), Some(true));
        assert_eq!(outcome("3c 3o 4a", true), Some(false));
        assert_eq!(outcome("3c 3o", true), None);
        assert_eq!(outcome("", true), None);
    }

    #[test]
    fn earlier_transaction_is_known_only_if_all_of_its_epoch_agree() {
        assert_eq!(outcome("2a 3i 3o 3c 3o 3c", false), Some(true));
        assert_eq!(outcome("3i 3o 3a 3o 3c", false), None);
        assert_eq!(outcome("3o 3c 3o 3c", false), None);
    }
}
