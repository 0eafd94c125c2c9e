//! `ottla produce --transactional-id`: sends the input as one transaction, or as several of limited size or duration.
//!
//! The first failure aborts the open transaction and ends the command, so the committed records are always a prefix of
//! the input. The last line on stderr says how long that prefix is.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_client::{ClientConfig, Error, Producer};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use super::invalid::{for_input, is_bystander};
use super::receipts::Echo;
use super::size_limit::SizeLimit;
use super::source::{Placed, Source};
use super::{Args, connect_producer};
use crate::exit::{self, Reported, usage};
use crate::interrupt::Interrupt;
use crate::print::labelled;

/// The most records that have been read but not passed to the producer.
const READ_AHEAD_MAX: usize = 64;
/// How long to wait for a signal after the end of the input. Ctrl-C also stops the program that writes to the pipe, and
/// the end of its output can arrive first.
const SIGNAL_DELAY: Duration = Duration::from_millis(100);

/// The next record, or `None` at the end of the input.
type Read = Result<Option<Placed>>;

pub async fn send_all(args: &Args, config: &ClientConfig, source: Source) -> Result<()> {
    let timeout = config.millis("transaction.timeout.ms");
    if let Some(ms) = args.commit_ms.filter(|ms| Duration::from_millis(*ms) >= timeout) {
        return usage(format!(
            "--commit-ms {ms} must be below transaction.timeout.ms ({})",
            timeout.as_millis()
        ));
    }
    // A transaction cannot change its producer, so this does not wait for a large record.
    let limit = Arc::new(SizeLimit::new(config, &args.topic));
    let producer = connect_producer(limit.raised()?.as_ref().unwrap_or(config))?;
    let id = config.text("transactional.id");
    producer.init_transactions().await.with_context(|| format!("initialize transactional id {id}"))?;
    let interrupt = Interrupt::listen().context("install signal handlers")?;
    let (failed, failures) = mpsc::channel(1);
    let echo = Echo::of(args, &source);
    let mut sender = Sender {
        args,
        echo,
        producer,
        limit,
        timeout,
        failed,
        failures,
        open: None,
        committed: Committed::default(),
    };
    let outcome = match sender.run(source, interrupt).await {
        Ok(()) => {
            eprintln!("{}", sender.committed);
            Ok(())
        }
        Err(error) => Err(sender.fail(&error).await.into()),
    };
    // Every record is committed or discarded by now.
    sender.producer.close(Duration::ZERO).await.ok();
    outcome
}

struct Sender<'a> {
    args: &'a Args,
    echo: Echo,
    producer: Producer,
    limit: Arc<SizeLimit>,
    /// The value of `transaction.timeout.ms`.
    timeout: Duration,
    /// Takes the error of the first record that fails. It has room for no other.
    failed: mpsc::Sender<anyhow::Error>,
    failures: mpsc::Receiver<anyhow::Error>,
    open: Option<Transaction>,
    committed: Committed,
}

/// The open transaction.
struct Transaction {
    begun: Instant,
    records: u64,
    /// The position of its last record in the input.
    last: String,
    /// Whether its commit has timed out, so that it may or may not be committed.
    is_in_doubt: bool,
}

/// The prefix of the input that is committed.
#[derive(Default)]
struct Committed {
    records: u64,
    transactions: u64,
    /// The position of the last committed record in the input.
    last: Option<String>,
}

impl std::fmt::Display for Committed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "committed {} in {}",
            count(self.records, "record"),
            count(self.transactions, "transaction")
        )
    }
}

impl Sender<'_> {
    /// Sends and commits the input. After an error, the transaction is still open.
    async fn run(&mut self, source: Source, mut interrupt: Interrupt) -> Result<()> {
        let progress = source.progress();
        let mut input = read_in_background(source, interrupt.clone());
        let stopped = |interrupt: &Interrupt| Err(Reported(interrupt.status().unwrap_or(130)).into());
        loop {
            let interval = self.args.commit_ms.map(Duration::from_millis);
            let due = self.open.as_ref().zip(interval).map(|(open, interval)| open.begun + interval);
            tokio::select! {
                biased;
                () = interrupt.received() => return stopped(&interrupt),
                Some(error) = self.failures.recv() => return Err(error),
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => self.commit().await?,
                read = input.recv() => match read.context("the thread that reads the input has failed")?? {
                    Some(placed) => {
                        self.send(placed).await?;
                        progress.inc(1);
                    }
                    None => break,
                },
            }
        }
        match timeout(SIGNAL_DELAY, interrupt.received()).await {
            Ok(()) => stopped(&interrupt),
            Err(_) => self.commit().await,
        }
    }

    async fn send(&mut self, (place, own): Placed) -> Result<()> {
        if self.open.is_none() {
            self.producer.begin_transaction()?;
        }
        let begin =
            || Transaction { begun: Instant::now(), records: 0, last: String::new(), is_in_doubt: false };
        let open = self.open.get_or_insert_with(begin);
        let (failed, own_place, echo) = (self.failed.clone(), place.clone(), self.echo);
        let limit = Arc::clone(&self.limit);
        let done = move |result: Result<_, Error>| match result {
            Ok(stored) => echo.delivered(&stored),
            // The invalid record reports the failure, and the transaction cannot commit.
            Err(error) if is_bystander(&error) => {}
            Err(error) => drop(failed.try_send(limit.explain(for_input(error)).context(own_place))),
        };
        let headers = self.args.headers_of(&own);
        if let Err(error) = self.producer.send_with(self.args.record(&own, &headers), done).await {
            // An earlier record may be the reason why the producer rejects this one. The flush waits for its callback.
            if matches!(error, Error::Abortable(_)) {
                let _ = self.producer.flush().await;
            }
            return Err(self.failures.try_recv().unwrap_or_else(|_| match error {
                Error::RecordTooLarge { .. } => self.limit.explain(error).context(place),
                _ => self.args.rejection(place, &own, error),
            }));
        }
        open.records += 1;
        open.last = place;
        match Some(open.records) == self.args.commit_records {
            true => self.commit().await,
            false => Ok(()),
        }
    }

    /// Commits the open transaction, if there is one.
    async fn commit(&mut self) -> Result<()> {
        let Some(open) = &mut self.open else { return Ok(()) };
        // Flush first, so that a timeout of the commit can only mean that its outcome is unknown.
        if let Err(error) = self.producer.flush().await {
            return Err(self.failures.try_recv().unwrap_or_else(|_| error.into()));
        }
        if let Err(error) = self.producer.commit_transaction().await {
            open.is_in_doubt = error.is_retriable();
            return Err(error).context("commit");
        }
        self.committed.records += open.records;
        self.committed.transactions += 1;
        self.committed.last = self.open.take().map(|open| open.last);
        Ok(())
    }

    /// Reports the error, aborts the open transaction, and reports which records are committed.
    async fn fail(&mut self, error: &anyhow::Error) -> Reported {
        match error.is::<Reported>() {
            true => labelled("error", "stopped by a signal"),
            false => exit::report(error),
        }
        if let Some(open) = self.open.take() {
            if open.begun.elapsed() >= self.timeout {
                let ms = self.timeout.as_millis();
                let advice = "raise that with -X, or use --commit-ms";
                let late = format!(
                    "the transaction was open for longer than transaction.timeout.ms ({ms}); {advice}"
                );
                labelled("error", late);
            }
            labelled("error", self.abort(&open).await);
        }
        match &self.committed.last {
            Some(last) => labelled("error", format_args!("{}, up to {last}", self.committed)),
            None => labelled("error", "no commit was acknowledged"),
        }
        Reported(exit::code(error))
    }

    /// Aborts the transaction if that is possible, and describes its outcome.
    async fn abort(&self, open: &Transaction) -> String {
        let transaction = format!("the transaction with {}", count(open.records, "record"));
        if open.is_in_doubt {
            return format!(
                "{transaction} may or may not be committed; `ottla transactions describe` shows which"
            );
        }
        match self.producer.abort_transaction().await {
            Ok(()) => format!("aborted {transaction}"),
            Err(error) if error.is_fatal() => format!("{transaction} is not committed"),
            Err(error) => {
                format!(
                    "{transaction} is not committed, and stays open until its timeout: cannot abort it: {error}"
                )
            }
        }
    }
}

/// Reads the input on its own thread, so that a commit or an abort does not wait for the next line.
fn read_in_background(source: Source, interrupt: Interrupt) -> mpsc::Receiver<Read> {
    let (sender, receiver) = mpsc::channel(READ_AHEAD_MAX);
    std::thread::spawn(move || {
        for read in source.records(interrupt).map(|read| read.map(Some)).chain([Ok(None)]) {
            let is_error = read.is_err();
            if sender.blocking_send(read).is_err() || is_error {
                break;
            }
        }
    });
    receiver
}

fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
