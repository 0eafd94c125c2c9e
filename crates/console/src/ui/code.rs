//! A text in a fixed-width font, such as a schema, and the difference between two of them. Building either blocks.

use std::time::Duration;

use askama::Template;
use ottla_admin::units;
use serde::de::IgnoredAny;
use similar::{ChangeTag, TextDiff};

use super::json::{self, Token};

/// The most bytes of a text that are shown or compared.
const TEXT_BYTES_MAX: usize = 2 << 20;
/// The most bytes of JSON that are styled and indented, which can inflate them thirtyfold.
const STYLED_BYTES_MAX: usize = 256 << 10;
/// The most lines of a difference.
pub const LINES_MAX: usize = 5000;
/// The unchanged lines around each change.
const CONTEXT_LINES: usize = 6;
/// The time after which the rest of a difference is not minimal.
const COMPARISON_TIME_MAX: Duration = Duration::from_secs(1);

#[derive(Template)]
#[template(path = "code.html")]
pub struct Code {
    title: &'static str,
    tokens: Vec<Token>,
    is_cut: bool,
}

fn beginning(text: &str) -> &str {
    &text[..(0..=TEXT_BYTES_MAX.min(text.len())).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0)]
}

impl Code {
    /// Returns a block with this text. JSON is indented.
    pub fn new(title: &'static str, text: &str) -> Self {
        let is_json = text.len() <= STYLED_BYTES_MAX && serde_json::from_str::<IgnoredAny>(text).is_ok();
        let tokens =
            if is_json { json::tokens(text) } else { vec![("", beginning(text.trim_end()).to_owned())] };
        Self { title, tokens, is_cut: text.len() > TEXT_BYTES_MAX }
    }

    /// Returns the text that such a block shows, with a final newline.
    pub fn indented(text: &str) -> String {
        match Self::new("", text) {
            Self { is_cut: true, .. } => format!("{}\n", text.trim_end()),
            code => code.tokens.into_iter().map(|(_, text)| text).chain(["\n".to_owned()]).collect(),
        }
    }
}

pub struct Line {
    class: &'static str,
    /// Its numbers in the old and in the new text, where it has them.
    numbers: [String; 2],
    sign: &'static str,
    text: String,
}

/// The lines that differ between two texts.
#[derive(Template)]
#[template(path = "difference.html")]
pub struct Difference {
    title: String,
    /// The numbers of added and removed lines, as a sentence.
    pub summary: String,
    /// The runs of lines, between which unchanged ones are left out.
    pub hunks: Vec<Vec<Line>>,
}

impl Difference {
    /// Compares two texts.
    pub fn new(title: String, old: &str, new: &str) -> Self {
        let diff =
            TextDiff::configure().timeout(COMPARISON_TIME_MAX).diff_lines(beginning(old), beginning(new));
        let (mut hunks, mut lines, mut added, mut removed) = (Vec::new(), 0, 0, 0);
        for group in diff.grouped_ops(CONTEXT_LINES) {
            let mut hunk = Vec::new();
            for change in group.iter().flat_map(|operation| diff.iter_changes(operation)) {
                let (class, sign) = match change.tag() {
                    ChangeTag::Equal => ("", " "),
                    ChangeTag::Insert => ("good", "+"),
                    ChangeTag::Delete => ("bad", "−"),
                };
                added += usize::from(change.tag() == ChangeTag::Insert);
                removed += usize::from(change.tag() == ChangeTag::Delete);
                lines += 1;
                if lines <= LINES_MAX {
                    let number =
                        |index: Option<usize>| index.map_or(String::new(), |it| (it + 1).to_string());
                    let numbers = [change.old_index(), change.new_index()].map(number);
                    hunk.push(Line { class, numbers, sign, text: change.value().trim_end().to_owned() });
                }
            }
            hunks.extend(Some(hunk).filter(|hunk| !hunk.is_empty()));
        }
        let mut summary = match lines {
            0 => "No differences".to_owned(),
            _ => format!("{} added, {} removed", units::plural(added, "line"), units::count(removed as i64)),
        };
        if lines > LINES_MAX || old.len().max(new.len()) > TEXT_BYTES_MAX {
            summary += "; only the beginning is shown";
        }
        Self { title, summary, hunks }
    }
}
