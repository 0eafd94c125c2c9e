//! A steady input of numbered records, so that an application is in mid-run whenever a fault hits.

use std::ops::Range;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, anyhow};
use ottla_client::Record;
use ottla_client::blocking::Producer;

use super::observer::Observer;

const INTERVAL: Duration = Duration::from_millis(150);
const RECORDS_PER_INTERVAL: usize = 6;

/// A thread that passes the numbers 0, 1, 2, … to a sink; stopped on drop.
pub struct Feeder {
    stop: Sender<()>,
    thread: JoinHandle<Result<usize>>,
}

impl Feeder {
    pub fn start(mut sink: impl FnMut(Range<usize>) -> Result<()> + Send + 'static) -> Feeder {
        let (stop, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut fed = 0;
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                sink(fed..fed + RECORDS_PER_INTERVAL)?;
                fed += RECORDS_PER_INTERVAL;
            }
            Ok(fed)
        });
        Feeder { stop, thread }
    }

    /// Stops, and returns how many numbers the sink has accepted.
    pub fn finish(self) -> Result<usize> {
        drop(self.stop);
        self.thread.join().map_err(|_| anyhow!("the feeder panicked"))?
    }
}

/// Returns a sink that sends the `value` of each number to the partitions in turn, and waits for the acknowledgements.
pub fn to_topic(
    observer: &Observer,
    topic: &'static str,
    partitions: usize,
    value: fn(usize) -> String,
) -> Result<impl FnMut(Range<usize>) -> Result<()> + use<>> {
    let producer = Producer::new(observer.config())?;
    Ok(move |numbers: Range<usize>| {
        let send = |n| producer.send(Record::to(topic).partition((n % partitions) as i32).value(&value(n)));
        for receipt in numbers.map(send).collect::<Result<Vec<_>, _>>()? {
            receipt.wait()?;
        }
        Ok(())
    })
}
