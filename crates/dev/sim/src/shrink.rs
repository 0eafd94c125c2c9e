//! Shrinks a failure of the combined world to the parts that it needs.

use crate::outcome::{Trial, kind_of};
use crate::world::Failure;

/// Drops parts and seconds for as long as the run fails with the same kind of message. Returns the smallest run.
pub fn shrink(mut trial: Trial, mut failure: Failure) -> (Trial, Failure) {
    let kind = kind_of(&failure.what);
    loop {
        let parts = trial.plan().map(|plan| plan.parts).unwrap_or_default();
        let mut has_shrunk = false;
        let mut attempt = |trial: &mut Trial, smaller: Trial| {
            if let Some(same) = smaller.run().failure.filter(|it| kind_of(&it.what) == kind) {
                (*trial, failure, has_shrunk) = (smaller, same, true);
            }
        };
        for part in parts.iter().rev() {
            let mut smaller = trial.clone();
            let mut left = smaller.plan().map(|plan| plan.parts).unwrap_or_default();
            if left.remove(part) {
                smaller.selection.only = Some(left);
                attempt(&mut trial, smaller);
            }
        }
        if trial.seconds > 1 {
            let shorter = Trial { seconds: trial.seconds / 2, ..trial.clone() };
            attempt(&mut trial, shorter);
        }
        if !has_shrunk {
            return (trial, failure);
        }
    }
}
