//! Replacements for `println!` and related macros. The standard ones panic on a closed pipe; with these, `kafka-topics
//! --describe | head -n 1` exits as if all output had been read. On a terminal they escape control characters.
//!
//! `note!` and `warning!` print remarks on stderr, so that they never mix with a command's results.

use std::fmt::{Arguments, Display};
use std::io::{ErrorKind, Write, stderr};
use std::sync::atomic::{AtomicU8, Ordering};

use console::{Color, style};

use crate::escape::{self, Guarded};

/// Prints to stdout.
#[macro_export]
macro_rules! print {
    ($($text:tt)*) => { $crate::print::to_stdout(format_args!($($text)*)) };
}

/// Prints a line to stdout.
#[macro_export]
macro_rules! println {
    () => { $crate::print!("\n") };
    ($($text:tt)*) => { $crate::print!("{}\n", format_args!($($text)*)) };
}

/// Prints to stderr.
#[macro_export]
macro_rules! eprint {
    ($($text:tt)*) => { $crate::print::to_stderr(format_args!($($text)*)) };
}

/// Prints a line to stderr.
#[macro_export]
macro_rules! eprintln {
    ($($text:tt)*) => { $crate::eprint!("{}\n", format_args!($($text)*)) };
}

/// Prints `note: …` to stderr.
#[macro_export]
macro_rules! note {
    ($($text:tt)*) => { $crate::print::labelled("note", format_args!($($text)*)) };
}

/// Prints `warning: …` to stderr.
#[macro_export]
macro_rules! warning {
    ($($text:tt)*) => { $crate::print::labelled("warning", format_args!($($text)*)) };
}

/// Prints to stdout. Ignores a closed pipe, and exits on any other error, such as a full disk.
pub fn to_stdout(text: Arguments<'_>) {
    match escape::stdout().write_fmt(text) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            eprintln!("error: write to stdout: {error}");
            std::process::exit(1);
        }
        _ => {}
    }
}

/// Prints to stderr. Errors are ignored, because there is nowhere to report them.
pub fn to_stderr(text: Arguments<'_>) {
    let _ = Guarded::new(stderr().lock()).write_fmt(text);
}

/// Which remarks are printed on stderr. Errors always are.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Remarks {
    None,
    Warnings,
    All,
}

static REMARKS: AtomicU8 = AtomicU8::new(Remarks::All as u8);

/// Prints at most these remarks from now on.
pub fn limit(remarks: Remarks) {
    REMARKS.fetch_min(remarks as u8, Ordering::Relaxed);
}

/// Returns whether these remarks are printed.
pub fn shows(remarks: Remarks) -> bool {
    REMARKS.load(Ordering::Relaxed) >= remarks as u8
}

/// Prints a line such as `note: text` on stderr. The label is coloured on a terminal, unless `NO_COLOR` is set.
pub fn labelled(label: &str, text: impl Display) {
    let (colour, needs) = match label {
        "error" => (Color::Red, Remarks::None),
        "hint" => (Color::Cyan, Remarks::None),
        "warning" => (Color::Yellow, Remarks::Warnings),
        _ => (Color::Cyan, Remarks::All),
    };
    if shows(needs) {
        let text = text.to_string();
        let text = escape::lines(&text);
        // One write, so that the lines of several threads do not mix.
        let line = format!("{} {text}\n", style(format!("{label}:")).for_stderr().fg(colour).bold());
        let _ = stderr().write_all(line.as_bytes());
    }
}
