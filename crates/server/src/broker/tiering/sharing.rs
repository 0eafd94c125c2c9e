//! Checks that all brokers use the same store. The marker cannot show that, because a copy of the store has it too.

use std::collections::BTreeMap;

use ottla_model::Millis;
use ottla_runtime::clock;
use ottla_tier::{ObjectKeys, SegmentObject, SegmentState};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::shared::{Shared, TierError};

pub struct Sharing {
    /// Earlier copies may have gone to a store that an operator has given up.
    started_at: Millis,
    problem: Mutex<Option<String>>,
}

impl Default for Sharing {
    fn default() -> Self {
        Self { started_at: clock::now(), problem: Mutex::default() }
    }
}

impl Sharing {
    /// Returns the finding of the last check.
    pub fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    /// Looks up the newest copy of each other broker. A failure leaves the last finding.
    pub async fn check(&self, shared: &Shared) -> Result<(), TierError> {
        shared.ownership.last_check()?;
        let mut copies = shared.metadata.readable();
        copies.retain(|it| it.broker != shared.broker.node_id && it.copied_at >= self.started_at);
        copies.sort_by_key(|it| it.copied_at);
        let newest: BTreeMap<_, _> = copies.into_iter().map(|it| (it.broker, it)).collect();
        let mut problem = None;
        for (broker, copy) in newest {
            if shared.storage.has(&copy).await? {
                continue;
            }
            // A deletion is recorded before it begins.
            shared.metadata.catch_up(copy.partition, Instant::now()).await?;
            shared.ownership.confirm().await?;
            if shared.metadata.state(&copy) == Some(SegmentState::CopyFinished) {
                let key = ObjectKeys::new(shared.storage.prefix(), &copy).of(SegmentObject::Manifest);
                problem = Some(format!(
                    "it lacks the segment {key}, which broker {broker} has copied. If the two brokers use different \
                     copies of the store, merge the copies and give both brokers the same URL"
                ));
                break;
            }
        }
        *self.problem.lock() = problem;
        Ok(())
    }
}
