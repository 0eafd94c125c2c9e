//! The live tail: a stream of the records that arrive, at a rate that a browser can show.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use ottla_admin::units;
use ottla_admin::withheld::Withheld;
use ottla_http::Party;
use tokio::time::Instant;

use super::browse::LISTED_BYTES_MAX;
use super::content;
use super::decoder::{End, Keep};
use super::excerpt::Entry;
use super::query::Query;
use super::reader::Reader;
use super::view::View;
use super::withheld;
use crate::console::Console;
use crate::failure::Failure;
use crate::live::{self, Message};
use crate::pages::topic::Topic;
use crate::session::Session;
use crate::visit::{Outcome, Visit};

/// The time for which records are collected into one event.
const TICK: Duration = Duration::from_millis(250);
/// The most records that are sent per second, and in one burst. The older ones of a tick are counted, but not sent.
const RECORDS_PER_SECOND_MAX: f64 = 100.0;
/// The most bytes of records in one event.
const EVENT_BYTES_MAX: usize = 512 << 10;
/// The time after which an event is sent even without records, so that a closed connection is noticed. Open
/// transactions are looked up as often.
const HEARTBEAT: Duration = Duration::from_secs(5);
const FETCH_WAIT_MS: u32 = 500;

struct Tail {
    reader: Reader,
    console: Arc<Console>,
    party: Party,
    view: View,
    end: Instant,
    read_bytes_max: usize,
    /// The number of records that were sent.
    sent: usize,
    /// The time at which the records sent so far no longer count against the rate.
    idle_at: Instant,
    session: Arc<Session>,
    query: Query,
    withheld: Vec<Withheld>,
    /// When `withheld` was looked up; `None` before the first event.
    withheld_at: Option<Instant>,
}

/// Sends the events `rows` with HTML, `status` with a text, and finally `end` with the reason.
pub async fn stream(visit: &Visit) -> Outcome {
    let (topic, limits) = (Topic::find(visit).await?, &visit.console.config.limits);
    let query = Query::parse(&visit.params, &topic)?;
    let mut reader = Reader::new(visit, &topic.name, &query, FETCH_WAIT_MS)?;
    let ranges = reader.locate(&query).await?;
    reader.follow(&ranges.into_iter().map(|(index, range)| (index, range.end)).collect())?;
    let tail = Tail {
        reader,
        console: visit.console.clone(),
        party: visit.party(),
        view: View::of_topic(visit, &topic.name, &query.columns).await,
        end: Instant::now() + limits.stream_lifetime,
        read_bytes_max: limits.read_bytes_max,
        sent: 0,
        idle_at: Instant::now(),
        session: visit.session().clone(),
        query,
        withheld: Vec::new(),
        withheld_at: None,
    };
    let events = stream::unfold(Some(tail), |tail| async {
        let mut tail = tail?;
        Some(match tail.next().await {
            Ok(messages) => (stream::iter(messages), Some(tail)),
            Err(reason) => (stream::iter(vec![("end", reason)]), None),
        })
    });
    live::send(visit, &visit.console.tails, stream::StreamExt::flatten(events))
}

impl Tail {
    /// Returns the next events, or the reason why the tail ends.
    async fn next(&mut self) -> Result<Vec<Message>, String> {
        let (began, mut newest) = (Instant::now(), VecDeque::new());
        let reason = |failure: Failure| failure.message;
        let mut until = began + if self.withheld_at.is_some() { HEARTBEAT } else { TICK };
        while Instant::now() < until {
            let is_exhausted = self.reader.bytes_read > self.read_bytes_max;
            if is_exhausted || Instant::now() >= self.end {
                if !newest.is_empty() {
                    break;
                }
                let limit =
                    if is_exhausted { units::bytes(self.read_bytes_max as f64) } else { "time".to_owned() };
                return Err(format!("The live tail has reached its {limit} limit."));
            }
            let busy = self.idle_at.saturating_duration_since(Instant::now());
            let allowed = ((1.0 - busy.as_secs_f64()) * RECORDS_PER_SECOND_MAX).max(1.0) as usize;
            let keep = Keep {
                end: End::Newest,
                records: allowed,
                bytes: EVENT_BYTES_MAX,
                part_bytes: LISTED_BYTES_MAX,
            };
            newest.extend(self.reader.poll(keep).await.map_err(reason)?);
            while newest.len() > allowed || newest.iter().map(Entry::bytes).sum::<usize>() > EVENT_BYTES_MAX {
                newest.pop_front();
            }
            if !newest.is_empty() {
                until = until.min(began + TICK);
            }
        }
        let cost = Duration::from_secs_f64(newest.len() as f64 / RECORDS_PER_SECOND_MAX);
        self.idle_at = self.idle_at.max(Instant::now()) + cost;
        self.sent += newest.iter().filter(|entry| matches!(entry, Entry::Record(_))).count();
        let (view, skipped) = (self.view.clone(), self.reader.records_matched - self.sent);
        let rows = self.console.offload(&self.party, move || content::rows(newest.into_iter().rev(), &view));
        let rows = rows.await.map_err(|error| reason(error.into()))?;
        let mut status = format!("{} read", units::plural(self.reader.records_read, "new record"));
        if skipped > 0 {
            status += &format!(", {} not shown because they arrived too fast", units::count(skipped as i64));
        }
        if self.withheld_at.is_none_or(|at| at.elapsed() >= HEARTBEAT) {
            self.withheld = withheld::find(&self.session, &self.query).await;
            self.withheld_at = Some(Instant::now());
        }
        status.extend(self.withheld.iter().map(|withheld| format!("; {withheld}")));
        Ok(vec![("rows", rows), ("status", status)])
    }
}
