//! Line charts in SVG. The plot is stretched to its box, and the labels are HTML so that they keep their size.

use std::fmt::Write;

use askama::Template;
use ottla_admin::units;
use ottla_admin::utc::Timestamp;

/// A time in milliseconds since the epoch, and a value. The value is `None` if the sample was incomplete.
pub type Point = (i64, Option<f64>);

/// The size of the plot in its own coordinates.
const WIDTH: f64 = 600.0;
const HEIGHT: f64 = 100.0;
/// A chart spans all its points, and at least this time.
const SPAN_MS_MIN: i64 = 60_000;
/// The most points that have a tooltip.
const TOOLTIPS_MAX: usize = 60;

/// The unit of a chart's values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// A count, such as a lag.
    Records,
    /// A rate with decimal prefixes.
    RecordsPerSecond,
    /// A rate with binary prefixes.
    BytesPerSecond,
}

impl Unit {
    fn label(self, value: f64) -> String {
        if self == Self::BytesPerSecond { units::bytes(value) } else { units::short(value) }
    }

    /// Formats the latest value. A number of records is exact, as it is elsewhere on the page.
    fn figure(self, value: f64) -> String {
        if self == Self::Records { units::count(value as i64) } else { self.label(value) }
    }

    fn suffix(self) -> &'static str {
        match self {
            Self::Records => "records",
            Self::RecordsPerSecond => "records/s",
            Self::BytesPerSecond => "per second",
        }
    }

    /// Returns a round number that is at least `value`, and whose half is round too.
    pub fn ceiling(self, value: f64) -> f64 {
        let base =
            if self == Self::BytesPerSecond { 1024f64.powf(value.max(1.0).log(1024.0).floor()) } else { 1.0 };
        let value = (value / base).max(2.0);
        let power = 10f64.powf(value.log10().floor());
        let step = [1.0, 2.0, 3.0, 4.0, 6.0, 8.0].into_iter().find(|step| step * power >= value);
        step.unwrap_or(10.0) * power * base
    }
}

/// The area around a point in which its tooltip appears.
struct Tooltip {
    x: String,
    width: String,
    text: String,
}

/// A line chart of one series.
pub struct Chart {
    title: &'static str,
    unit: Unit,
    /// The latest value; empty if there is none.
    pub latest: String,
    /// The labels of the axes, from the top and from the left.
    levels: [String; 3],
    /// The labels of the time axis.
    pub times: [String; 3],
    /// The SVG path of the line.
    pub line: String,
    area: String,
    tooltips: Vec<Tooltip>,
}

impl Chart {
    /// Lays out these points. An unknown value leaves a gap.
    pub fn new(title: &'static str, unit: Unit, points: &[Point]) -> Self {
        let now = points.last().map_or_else(|| Timestamp::now().0, |(time, _)| *time);
        let span = points.first().map_or(0, |(time, _)| now - time).max(SPAN_MS_MIN);
        let clock = |time| units::time(time).get(11..19).unwrap_or_default().to_owned();
        let top = unit.ceiling(points.iter().filter_map(|(_, value)| *value).fold(0.0, f64::max));
        let x = |time: i64| WIDTH * (1.0 - (now - time) as f64 / span as f64);
        let (mut line, mut area) = (String::new(), String::new());
        for run in points.split(|(_, value)| value.is_none()) {
            let mut run =
                run.iter().filter_map(|(time, value)| Some((x(*time), HEIGHT * (1.0 - (*value)? / top))));
            let Some((left, y)) = run.next() else { continue };
            // Starting with a segment makes a single point visible.
            let mut path = format!("M{left:.1} {y:.1}h0");
            for (x, y) in run {
                let _ = write!(path, "L{x:.1} {y:.1}");
            }
            let _ = write!(area, "{path}V{HEIGHT}H{left:.1}Z");
            line += &path;
        }
        let tooltips = points.chunks(points.len().div_ceil(TOOLTIPS_MAX).max(1)).scan(None, |left, chunk| {
            let (time, value) = *chunk.last()?;
            let from = left.replace(x(time)).unwrap_or(x(chunk[0].0) - 4.0);
            let value =
                value.map_or("Unknown".to_owned(), |it| format!("{} {}", unit.label(it), unit.suffix()));
            let text = format!("{value} at {} UTC", clock(time));
            Some(Tooltip {
                x: format!("{from:.1}"),
                width: format!("{:.1}", (x(time) - from).max(0.0)),
                text,
            })
        });
        Self {
            title,
            unit,
            latest: points
                .last()
                .and_then(|(_, value)| *value)
                .map(|value| unit.figure(value))
                .unwrap_or_default(),
            levels: [top, top / 2.0, 0.0].map(|level| unit.label(level)),
            times: [now - span, now - span / 2, now].map(clock),
            area,
            tooltips: tooltips.collect(),
            line,
        }
    }
}

/// A row of charts, which live updates replace as a whole.
#[derive(Template)]
#[template(path = "charts.html")]
pub struct Charts {
    pub charts: Vec<Chart>,
}
