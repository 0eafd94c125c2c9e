//! The samples behind the charts. A session takes them as a client, so they show only what its user may see.
//!
//! Throughput is derived from the growth of end offsets and log sizes, which any Kafka cluster reports.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join3;
use ottla_admin::health::Health;
use ottla_admin::selection;
use ottla_admin::survey::{self, Offsets, Progress, Storage};
use ottla_admin::utc::Timestamp;
use ottla_client::admin::OffsetSpec;
use tokio::time::{Instant, sleep};

use crate::console::Console;
use crate::failure::Failure;
use crate::session::Session;

/// The most samples of one series.
const POINTS_MAX: usize = 360;
/// The most series. Viewing another one replaces the one that was not viewed for the longest time.
const SERIES_MAX: usize = 1000;
/// The pause after a sample for each partition and each group, so that large clusters are sampled less often.
const PAUSE_PER_ITEM: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// What a series measures.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Subject {
    /// Records per second into all topics that are not internal.
    Records,
    /// Bytes per second into those topics, without replication.
    Bytes,
    /// The lag of all groups.
    Lag,
    /// Records per second into a topic.
    Topic(Arc<str>),
    /// The lag of a group.
    Group(String),
}

/// A time in milliseconds since the epoch, and a value.
pub type Point = (i64, f64);

#[derive(Default)]
struct Series {
    points: VecDeque<Point>,
    viewed: Option<Instant>,
}

#[derive(Default)]
pub struct History {
    series: HashMap<Subject, Series>,
    /// The latest records per second of each topic.
    pub rates: HashMap<Arc<str>, f64>,
    /// The latest health check.
    pub health: Option<Result<Arc<Health>, Failure>>,
}

impl History {
    /// Returns the points of a series, and makes sure that it is recorded from now on.
    fn view(&mut self, subject: Subject) -> Vec<Point> {
        if self.series.len() >= SERIES_MAX && !self.series.contains_key(&subject) {
            let minor =
                self.series.iter().filter(|(it, _)| matches!(it, Subject::Topic(_) | Subject::Group(_)));
            let stale = minor.min_by_key(|(_, series)| series.viewed).map(|(it, _)| it.clone());
            self.series.retain(|it, _| Some(it) != stale.as_ref());
        }
        let series = self.series.entry(subject).or_default();
        series.viewed = Some(Instant::now());
        series.points.iter().copied().collect()
    }

    /// Adds a point. A series that nobody has viewed starts with its first value above zero, if there is room.
    fn add(&mut self, subject: Subject, point: Point) {
        let is_major = !matches!(subject, Subject::Topic(_) | Subject::Group(_));
        if is_major || self.series.contains_key(&subject) || (point.1 > 0.0 && self.series.len() < SERIES_MAX)
        {
            let points = &mut self.series.entry(subject).or_default().points;
            if points.len() == POINTS_MAX {
                points.pop_front();
            }
            points.push_back(point);
        }
    }
}

/// Returns the points of a series for a chart.
pub fn points(session: &Session, subject: Subject) -> Vec<Point> {
    let mut points = Vec::new();
    session.history.send_if_modified(|history| {
        points = history.view(subject);
        false
    });
    points
}

/// The counters of one sample.
struct Counters {
    at: Instant,
    ends: Offsets,
    sizes: Offsets,
    /// The number of partitions and groups.
    items: usize,
}

/// Starts the task that samples for a session until it ends, unless it is already running.
pub fn start_sampling(console: &Arc<Console>, session: &Arc<Session>) {
    if session.is_sampling.swap(true, Ordering::Relaxed) {
        return;
    }
    let (console, session) = (console.clone(), session.clone());
    tokio::spawn(async move {
        let (interval, mut before) = (console.config.limits.sample_interval, None);
        while !session.has_ended() {
            let permit = console.sampling.acquire().await;
            let is_first = before.is_none();
            before = sample(&session, before).await;
            drop(permit);
            let items = before.as_ref().map_or(0, |counters| counters.items as u32);
            let pause = (PAUSE_PER_ITEM * items).min(PAUSE_MAX).max(interval);
            // The second sample yields the first rates.
            sleep(if is_first && before.is_some() { pause / 5 } else { pause }).await;
        }
    });
}

async fn sample(session: &Session, before: Option<Counters>) -> Option<Counters> {
    let (admin, limit) = (&session.admin, session.detail_timeout());
    let health = match Health::check(admin, limit).await {
        Ok(health) => Arc::new(health),
        Err(error) => {
            session.history.send_modify(|history| history.health = Some(Err(error.into())));
            return None;
        }
    };
    let metadata = &*health.metadata;
    let topics: Vec<_> = metadata.topics.keys().cloned().collect();
    let (at, now_ms) = (Instant::now(), Timestamp::now().0);
    let (ends, storage, progress) = join3(
        survey::offsets(admin, metadata, &topics, OffsetSpec::Latest, limit),
        Storage::fetch(admin, metadata, None, limit),
        Progress::of_all(admin, limit),
    )
    .await;
    let items = health.partitions() + progress.as_ref().map_or(0, |(groups, _)| groups.len());
    let now = Counters { at, ends, sizes: storage.partition_bytes(), items };
    let is_public = |topic: &str| metadata.topic(topic).is_some_and(|topic| !selection::is_internal(topic));
    session.history.send_modify(|history| {
        if let Ok((_, progress)) = &progress {
            let lags = progress.by_group(&now.ends);
            history.add(Subject::Lag, (now_ms, lags.values().sum::<i64>() as f64));
            for (group, lag) in lags {
                history.add(Subject::Group(group.to_owned()), (now_ms, lag as f64));
            }
        }
        if let Some(before) = &before {
            let seconds = (now.at - before.at).as_secs_f64();
            let (records, bytes) =
                (rates(&before.ends, &now.ends, seconds), rates(&before.sizes, &now.sizes, seconds));
            for (subject, rates, is_known) in [
                (Subject::Records, &records, !now.ends.is_empty() || topics.is_empty()),
                (Subject::Bytes, &bytes, !storage.brokers.is_empty()),
            ] {
                let total =
                    rates.iter().filter(|(topic, _)| is_public(topic)).fold(0.0, |sum, (_, rate)| sum + rate);
                if is_known {
                    history.add(subject, (now_ms, total));
                }
            }
            for (topic, rate) in &records {
                history.add(Subject::Topic(topic.clone()), (now_ms, *rate));
            }
            history.rates = records;
        }
        history.health = Some(Ok(health.clone()));
    });
    Some(now)
}

/// Returns each topic's growth per second. A partition that has shrunk, or is missing from a sample, adds nothing.
fn rates(before: &Offsets, now: &Offsets, seconds: f64) -> HashMap<Arc<str>, f64> {
    let mut rates = HashMap::new();
    for (partition, value) in now {
        let growth = before.get(partition).map_or(0, |before| (value - before).max(0));
        *rates.entry(partition.topic.clone()).or_default() += growth as f64 / seconds;
    }
    rates
}

#[cfg(test)]
mod tests {
    use ottla_model::TopicPartition;

    use super::*;

    #[test]
    fn history_is_bounded_and_makes_room_for_a_viewed_series() {
        let (mut history, group) = (History::default(), |number: usize| Subject::Group(number.to_string()));
        history.view(group(0));
        (0..2 * SERIES_MAX).for_each(|number| history.add(group(number), (0, 1.0)));
        (1..=POINTS_MAX as i64).for_each(|time| history.add(group(0), (time, 0.0)));
        assert_eq!(history.view(group(2 * SERIES_MAX - 1)), []);
        history.add(group(2 * SERIES_MAX - 1), (1, 5.0));
        assert_eq!(history.view(group(2 * SERIES_MAX - 1)), [(1, 5.0)]);
        let points = history.view(group(0));
        assert_eq!((history.series.len(), points.len(), points[0]), (SERIES_MAX, POINTS_MAX, (1, 0.0)));
    }

    #[test]
    fn rate_ignores_partitions_that_shrink_or_appear() {
        let of =
            |values: &[i64]| (0..).zip(values).map(|(at, it)| (TopicPartition::new("t", at), *it)).collect();
        assert_eq!(rates(&of(&[10, 500]), &of(&[30, 0, 9000]), 2.0)["t"], 10.0);
    }
}
