//! The small parts of a page: notices, key figures, lists of facts and empty states.

use askama::Template;

use super::cell::{Cell, Tone};

/// A coloured box with a title and further lines.
#[derive(Template)]
#[template(path = "notice.html")]
pub struct Notice {
    id: &'static str,
    tone: Tone,
    title: String,
    lines: Vec<String>,
    links: Vec<(&'static str, String)>,
}

impl Notice {
    pub fn new(tone: Tone, title: impl Into<String>) -> Self {
        Self { id: "", tone, title: title.into(), lines: Vec::new(), links: Vec::new() }
    }

    pub fn lines(self, lines: impl IntoIterator<Item = String>) -> Self {
        Self { lines: lines.into_iter().collect(), ..self }
    }

    /// Sets the lines from messages that were written for a terminal, in lower case and without a full stop.
    pub fn sentences(self, messages: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.lines(messages.into_iter().map(|message| {
            let mut sentence = message.as_ref().trim_end_matches('.').replace('`', "") + ".";
            // A config's name keeps its case.
            let is_word = sentence.split(' ').next().is_some_and(|word| !word.contains('.'));
            if let Some(first) = sentence.get_mut(..1).filter(|_| is_word) {
                first.make_ascii_uppercase();
            }
            sentence
        }))
    }

    pub fn link(mut self, label: &'static str, href: impl Into<String>) -> Self {
        self.links.push((label, href.into()));
        self
    }

    /// Sets the id by which live updates replace the notice.
    pub fn id(self, id: &'static str) -> Self {
        Self { id, ..self }
    }

    fn icon(&self) -> &'static str {
        match self.tone {
            Tone::Good => "check",
            Tone::Neutral | Tone::Info => "info",
            Tone::Warn | Tone::Bad => "alert",
        }
    }
}

/// The notes of a live page. Without any it is an empty element, which a live update can replace.
#[derive(Template)]
#[template(path = "notes.html")]
pub struct Notes {
    notice: Option<Notice>,
}

impl Notes {
    pub fn new(lines: Vec<String>) -> Self {
        Self { notice: (!lines.is_empty()).then(|| Notice::new(Tone::Info, "Notes").lines(lines)) }
    }

    pub fn of(notice: Option<Notice>) -> Self {
        Self { notice }
    }
}

/// A row of key figures.
#[derive(Default, Template)]
#[template(path = "figures.html")]
pub struct Figures {
    figures: Vec<(&'static str, Cell, Tone)>,
}

impl Figures {
    pub fn with(self, label: &'static str, value: Cell) -> Self {
        self.toned(label, value, Tone::Neutral)
    }

    pub fn toned(mut self, label: &'static str, value: Cell, tone: Tone) -> Self {
        self.figures.push((label, value, tone));
        self
    }

    /// Adds a count that should be zero, and has `tone` otherwise.
    pub fn alarm(self, label: &'static str, count: usize, tone: Tone) -> Self {
        self.toned(label, Cell::count(count as i64), if count > 0 { tone } else { Tone::Neutral })
    }
}

/// A message in the place of content: there is nothing to show, or it cannot be shown.
#[derive(Template)]
#[template(path = "empty.html")]
pub struct Empty {
    icon: &'static str,
    title: String,
    text: String,
    link: Option<(&'static str, String)>,
}

impl Empty {
    pub fn new(icon: &'static str, title: &str, text: &str) -> Self {
        Self { icon, title: title.to_owned(), text: text.to_owned(), link: None }
    }

    pub fn link(self, label: &'static str, href: impl Into<String>) -> Self {
        Self { link: Some((label, href.into())), ..self }
    }
}
