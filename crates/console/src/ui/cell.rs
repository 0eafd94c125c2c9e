//! One value in a table or a list of facts: its text, its style and the key by which it sorts.

use askama::Template;
use ottla_admin::units;

/// The meaning of a colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tone {
    Neutral,
    Good,
    Info,
    Warn,
    Bad,
}

impl Tone {
    pub fn class(self) -> &'static str {
        match self {
            Self::Neutral => "neutral",
            Self::Good => "good",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Bad => "bad",
        }
    }
}

/// A sort key. Unknown values sort first.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    #[default]
    Unknown,
    Number(i64),
    Text(String),
}

impl Key {
    pub fn text(text: &str) -> Self {
        Self::Text(text.to_lowercase())
    }
}

/// A small label beside a cell's text, or a link if it has a target.
#[derive(Clone)]
struct Chip {
    text: String,
    class: &'static str,
    tone: Tone,
    href: String,
    /// The meaning of the style, for tooltips and screen readers.
    title: String,
}

#[derive(Clone, Default, Template)]
#[template(path = "cell.html")]
pub struct Cell {
    text: String,
    class: &'static str,
    href: String,
    note: String,
    /// A second line.
    detail: String,
    chips: Vec<Chip>,
    /// A percentage to show as a bar.
    meter: Option<i64>,
    key: Option<Key>,
}

impl Cell {
    pub fn text(text: impl ToString) -> Self {
        Self { text: text.to_string(), ..Self::default() }
    }

    /// Returns a value in a fixed-width font.
    pub fn code(text: impl ToString) -> Self {
        Self { class: "code", ..Self::text(text) }
    }

    pub fn muted(text: impl ToString) -> Self {
        Self { class: "muted", ..Self::text(text) }
    }

    /// Returns a value that does not exist or could not be read.
    pub fn unknown() -> Self {
        Self::muted("–").sorted_as(Key::Unknown)
    }

    pub fn link(text: impl ToString, href: impl Into<String>) -> Self {
        let text = Some(text.to_string()).filter(|text| !text.is_empty());
        Self { href: href.into(), ..Self::text(text.unwrap_or_else(|| "(empty name)".to_owned())) }
    }

    pub fn count(number: impl Into<Option<i64>>) -> Self {
        Self::number(number.into(), units::count)
    }

    /// Returns an id or an epoch, without separators.
    pub fn id(number: impl Into<Option<i64>>) -> Self {
        Self::number(number.into(), |number| number.to_string())
    }

    pub fn bytes(number: impl Into<Option<i64>>) -> Self {
        Self::number(number.into(), |number| units::bytes(number as f64))
    }

    /// Returns an amount per second, without its unit.
    pub fn rate(rate: Option<f64>) -> Self {
        Self::number(rate.map(|it| (it * 100.0) as i64), |hundredths| units::short(hundredths as f64 / 100.0))
    }

    pub fn byte_rate(rate: Option<f64>) -> Self {
        Self::number(rate.map(|it| it.round() as i64), |bytes| format!("{}/s", units::bytes(bytes as f64)))
    }

    pub fn number(number: Option<i64>, format: impl Fn(i64) -> String) -> Self {
        number.map_or_else(Self::unknown, |number| Self::text(format(number)).sorted_as(Key::Number(number)))
    }

    pub fn badge(text: impl ToString, tone: Tone) -> Self {
        Self::default().and_badge(text, tone)
    }

    /// Returns a bar for a part of a whole.
    pub fn meter(part: i64, whole: i64) -> Self {
        let percent = (whole > 0).then(|| (part as f64 / whole as f64 * 100.0).clamp(0.0, 100.0) as i64);
        Self { meter: percent, ..Self::number(percent, |percent| format!("{percent} %")) }
    }

    pub fn and_badge(self, text: impl ToString, tone: Tone) -> Self {
        self.chip("badge", text.to_string(), tone, String::new(), String::new())
    }

    /// Adds a broker id, with the meaning of its colour.
    pub fn and_replica(self, id: impl ToString, tone: Tone, title: &str) -> Self {
        self.chip("replica", id.to_string(), tone, String::new(), title.to_owned())
    }

    /// Adds a link to a form. `subject` tells the links of different rows apart for screen readers.
    pub fn and_action(self, text: &str, subject: &str, href: impl Into<String>) -> Self {
        self.chip("action", text.to_owned(), Tone::Neutral, href.into(), format!("{text} {subject}"))
    }

    fn chip(mut self, class: &'static str, text: String, tone: Tone, href: String, title: String) -> Self {
        self.chips.push(Chip { text, class, tone, href, title });
        self
    }

    /// Adds a secondary text.
    pub fn note(self, note: impl Into<String>) -> Self {
        Self { note: note.into(), ..self }
    }

    /// Adds a second line, which a search also looks at.
    pub fn detail(self, detail: impl Into<String>) -> Self {
        Self { detail: detail.into(), ..self }
    }

    /// Marks the text as a time in UTC, which the script can show in the browser's time zone.
    pub fn timed(self) -> Self {
        Self { class: if self.class.is_empty() { "time" } else { self.class }, ..self }
    }

    pub fn sorted_as(self, key: Key) -> Self {
        Self { key: Some(key), ..self }
    }

    pub fn key(&self) -> Key {
        self.key.clone().unwrap_or_else(|| Key::text(&self.searched()))
    }

    /// Returns the text that a search looks at.
    pub fn searched(&self) -> String {
        let labels = self.chips.iter().filter(|chip| chip.href.is_empty()).map(|chip| chip.text.as_str());
        let detail = Some(self.detail.as_str()).filter(|it| !it.is_empty());
        [self.text.as_str()].into_iter().chain(labels).chain(detail).collect::<Vec<_>>().join(" ")
    }
}
