//! The delivery result of a batch and its waiters, in one allocation for all its records.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};

use ottla_model::{ErrorCode, Millis, Offset};
use parking_lot::Mutex;

use crate::error::{Error, Result};
use crate::record::RecordMetadata;

/// Where a batch was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// [`Offset::NONE`] if the broker did not report it.
    pub base_offset: Offset,
    pub log_append_time: Millis,
}

#[derive(Debug)]
enum Outcome {
    Done(Result<Appended>),
    /// The batch was too large and was split into these parts, each with the index of its first record, ascending.
    Split(Vec<(u32, Arc<Delivery>)>),
}

/// A callback for the delivery result of one record.
pub type Callback = Box<dyn FnOnce(Result<RecordMetadata>) + Send>;

/// A waiter for the result of one record.
enum Waiter {
    Receipt(Waker),
    Callback(Callback),
}

impl std::fmt::Debug for Waiter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Receipt(_) => "Receipt",
            Self::Callback(_) => "Callback",
        })
    }
}

/// The result of one batch. It is set once.
#[derive(Debug)]
pub struct Delivery {
    topic: Arc<str>,
    partition: i32,
    outcome: OnceLock<Outcome>,
    /// The records that the broker has named as invalid, by index, with its reasons.
    invalid: OnceLock<BTreeMap<u32, Arc<str>>>,
    /// With the indexes of their records.
    waiting: Mutex<Vec<(u32, Waiter)>>,
}

impl Delivery {
    fn decide(&self, outcome: Outcome) {
        if self.outcome.set(outcome).is_err() {
            return;
        }
        // Run wakers and callbacks outside the lock.
        let waiting = std::mem::take(&mut *self.waiting.lock());
        for (index, waiter) in waiting {
            match waiter {
                Waiter::Receipt(waker) => waker.wake(),
                Waiter::Callback(callback) => self.run_callback(index, callback),
            }
        }
    }

    /// Registers a callback for the record at `index`. Callbacks run in registration order. Call this only while the
    /// batch cannot complete concurrently.
    pub fn call(&self, index: u32, callback: Callback) {
        self.waiting.lock().push((index, Waiter::Callback(callback)));
    }

    fn run_callback(&self, index: u32, callback: Callback) {
        let outcome = match self.outcome.get() {
            Some(Outcome::Done(result)) => self.result_of(result, index),
            Some(Outcome::Split(parts)) => match part_of(parts, index) {
                Some((part, index)) => return part.call(index, callback),
                None => Err(Error::Closed),
            },
            None => Err(Error::Closed),
        };
        // The panic hook has already reported a panic, and it must not affect other callbacks.
        let _ = catch_unwind(AssertUnwindSafe(|| callback(outcome)));
    }

    /// Returns the result of the record at `index`, or registers the waker. The caller keeps `place` between calls,
    /// starting at 0. It locates the previous waker without a search through all waiters.
    pub fn poll(&self, index: u32, place: &mut u32, waker: &Waker) -> Poll<Result<RecordMetadata>> {
        if self.outcome.get().is_none() {
            let mut waiting = self.waiting.lock();
            // Check again under the lock: `decide` sets the outcome before it takes the wakers.
            if self.outcome.get().is_none() {
                let before = match waiting.get_mut(*place as usize) {
                    Some((of, Waiter::Receipt(known))) if *of == index => {
                        Some(std::mem::replace(known, waker.clone()))
                    }
                    _ => {
                        *place = waiting.len() as u32;
                        waiting.push((index, Waiter::Receipt(waker.clone())));
                        None
                    }
                };
                // Dropped without the lock: what a waker keeps alive may need it.
                drop(waiting);
                drop(before);
                return Poll::Pending;
            }
        }
        match self.outcome.get() {
            Some(Outcome::Done(result)) => Poll::Ready(self.result_of(result, index)),
            Some(Outcome::Split(parts)) => match part_of(parts, index) {
                Some((part, index)) => part.poll(index, place, waker),
                None => Poll::Ready(Err(Error::Closed)),
            },
            None => Poll::Pending,
        }
    }

    /// Returns the result of the record at `index`, given that of its batch.
    fn result_of(&self, of_batch: &Result<Appended>, index: u32) -> Result<RecordMetadata> {
        of_batch
            .as_ref()
            .map(|appended| self.metadata(*appended, index))
            .map_err(|error| self.error_of(error, index))
    }

    fn error_of(&self, of_batch: &Error, index: u32) -> Error {
        match (of_batch, self.invalid.get()) {
            (Error::Broker { code: code @ ErrorCode::InvalidRecord, .. }, Some(invalid)) => {
                let of_first = || {
                    Some(
                        format!("another record of its batch is invalid: {}", invalid.values().next()?)
                            .into(),
                    )
                };
                Error::Broker { code: *code, message: invalid.get(&index).cloned().or_else(of_first) }
            }
            (Error::Abortable(cause), Some(_)) => Error::Abortable(Arc::new(self.error_of(cause, index))),
            _ => of_batch.clone(),
        }
    }

    fn metadata(&self, appended: Appended, index: u32) -> RecordMetadata {
        let offset = match appended.base_offset {
            Offset::NONE => Offset::NONE,
            base => base + i64::from(index),
        };
        RecordMetadata {
            topic: Arc::clone(&self.topic),
            partition: self.partition,
            offset,
            log_append_time: appended.log_append_time,
        }
    }
}

/// The part of a batch that has the record at `index`, and its index there.
fn part_of(parts: &[(u32, Arc<Delivery>)], index: u32) -> Option<(&Delivery, u32)> {
    let (first, part) = parts.iter().rev().find(|(first, _)| *first <= index)?;
    Some((part, index - first))
}

/// Completes a [`Delivery`]. If dropped first, it fails the delivery with [`Error::Closed`], so that no waiter hangs.
#[derive(Debug)]
pub struct Decider(Arc<Delivery>);

impl Decider {
    pub fn new(topic: Arc<str>, partition: i32) -> Self {
        Self(Arc::new(Delivery {
            topic,
            partition,
            outcome: OnceLock::new(),
            invalid: OnceLock::new(),
            waiting: Mutex::default(),
        }))
    }

    pub fn delivery(&self) -> &Arc<Delivery> {
        &self.0
    }

    /// Gives records their own reasons for INVALID_RECORD (KIP-467). Call it before [`Self::decide`].
    pub fn name_invalid(&self, reasons: BTreeMap<u32, Arc<str>>) {
        if !reasons.is_empty() {
            let _ = self.0.invalid.set(reasons);
        }
    }

    pub fn decide(&self, result: Result<Appended>) {
        self.0.decide(Outcome::Done(result));
    }

    /// Makes the deciders of the parts, which begin at these records.
    pub fn split(&self, firsts: &[u32]) -> Vec<Self> {
        let part = |_: &u32| Self::new(Arc::clone(&self.0.topic), self.0.partition);
        let parts: Vec<Self> = firsts.iter().map(part).collect();
        let deliveries = parts.iter().map(|part| Arc::clone(&part.0));
        self.0.decide(Outcome::Split(firsts.iter().copied().zip(deliveries).collect()));
        parts
    }
}

impl Drop for Decider {
    fn drop(&mut self) {
        if self.0.outcome.get().is_none() {
            self.decide(Err(Error::Closed));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn poll(delivery: &Delivery, index: u32) -> Poll<Result<i64>> {
        delivery.poll(index, &mut 0, Waker::noop()).map_ok(|metadata| metadata.offset.0)
    }

    fn appended(offset: i64) -> Result<Appended> {
        Ok(Appended { base_offset: Offset(offset), log_append_time: Millis::NONE })
    }

    /// This holds even if receipts are polled repeatedly and interleaved.
    #[test]
    fn a_record_keeps_one_waker() {
        let whole = Decider::new("t".into(), 3);
        let mut places = [0; 100];
        for _ in 0..3 {
            for (index, place) in (0..).zip(&mut places) {
                assert!(whole.delivery().poll(index, place, Waker::noop()).is_pending());
            }
        }
        assert_eq!(whole.delivery().waiting.lock().len(), 100);
        let parts = whole.split(&[0, 50]);
        assert!(whole.delivery().poll(99, &mut places[99], Waker::noop()).is_pending());
        assert!(whole.delivery().poll(50, &mut places[50], Waker::noop()).is_pending());
        assert!(whole.delivery().poll(99, &mut places[99], Waker::noop()).is_pending());
        assert_eq!(parts[1].delivery().waiting.lock().len(), 2);
    }

    #[test]
    fn callbacks_are_called_once_and_in_order() {
        let whole = Decider::new("t".into(), 3);
        let results = Arc::new(Mutex::new(Vec::new()));
        for index in 0..6 {
            let results = Arc::clone(&results);
            let callback = move |outcome: Result<RecordMetadata>| {
                results.lock().push((index, outcome.map(|metadata| metadata.offset.0)));
                assert!(index != 1, "the application's mistake");
            };
            whole.delivery().call(index, Box::new(callback));
        }
        let parts = whole.split(&[0, 3]);
        assert_eq!(*results.lock(), []);
        parts[0].decide(appended(70));
        assert_eq!(*results.lock(), [(0, Ok(70)), (1, Ok(71)), (2, Ok(72))]);
        drop((whole, parts));
        assert_eq!(results.lock()[3..], [3, 4, 5].map(|index| (index, Err(Error::Closed))));
    }

    #[test]
    fn receipts_follow_the_parts_of_a_split_batch() {
        let whole = Decider::new("t".into(), 3);
        let delivery = Arc::clone(whole.delivery());
        assert_eq!(poll(&delivery, 4), Poll::Pending);
        let parts = whole.split(&[0, 3]);
        drop(whole);
        assert_eq!(poll(&delivery, 4), Poll::Pending);
        parts[1].decide(appended(70));
        assert_eq!(poll(&delivery, 4), Poll::Ready(Ok(71)));
        drop(parts);
        assert_eq!(poll(&delivery, 2), Poll::Ready(Err(Error::Closed)));
    }
}
