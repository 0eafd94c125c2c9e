//! The samples behind the charts. A session takes them as a client, so they show only what its user may see.

pub mod sample;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use tokio::time::Instant;

pub use self::sample::Subject;
use crate::health::Checked;
use crate::ui::chart::Point;

/// The most samples of one series.
pub const POINTS_MAX: usize = 360;
/// The most series. Viewing another one replaces the one that was not viewed for the longest time.
pub const SERIES_MAX: usize = 1000;

#[derive(Default)]
pub struct Series {
    points: VecDeque<Point>,
    viewed: Option<Instant>,
}

/// The recent samples of one session.
#[derive(Default)]
pub struct History {
    /// The points of each chart.
    pub series: HashMap<Subject, Series>,
    /// The latest records per second of each topic.
    pub rates: HashMap<Arc<str>, f64>,
    /// The latest health check.
    pub health: Option<Checked>,
}

impl History {
    /// Returns the points of a series, and makes sure that it is recorded from now on.
    pub fn view(&mut self, subject: Subject) -> Vec<Point> {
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

    /// Adds the values of one sample. Every other series gets a gap.
    pub(crate) fn record(&mut self, time_ms: i64, values: HashMap<Subject, f64>) {
        let rate = |(subject, rate): (&Subject, &f64)| match subject {
            Subject::Topic(name) => Some((name.clone(), *rate)),
            _ => None,
        };
        self.rates = values.iter().filter_map(rate).collect();
        let unknown: Vec<_> = self.series.keys().filter(|it| !values.contains_key(*it)).cloned().collect();
        unknown.into_iter().for_each(|subject| self.add(subject, (time_ms, None)));
        values.into_iter().for_each(|(subject, value)| self.add(subject, (time_ms, Some(value))));
    }

    /// Adds a point. A series that nobody has viewed starts with its first value above zero, if there is room.
    pub fn add(&mut self, subject: Subject, point: Point) {
        let is_major = !matches!(subject, Subject::Topic(_) | Subject::Group(_));
        if is_major
            || self.series.contains_key(&subject)
            || (point.1 > Some(0.0) && self.series.len() < SERIES_MAX)
        {
            let points = &mut self.series.entry(subject).or_default().points;
            if points.len() == POINTS_MAX {
                points.pop_front();
            }
            points.push_back(point);
        }
    }
}
