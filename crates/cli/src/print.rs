//! Replacements for `println!` and related macros. The standard ones panic on a closed pipe; with these, `kafka-topics
//! --describe | head -n 1` exits as if all output had been read.

use std::fmt::Arguments;
use std::io::{ErrorKind, Write, stderr, stdout};

macro_rules! print {
    ($($text:tt)*) => { $crate::print::to_stdout(format_args!($($text)*)) };
}

macro_rules! println {
    () => { print!("\n") };
    ($($text:tt)*) => { print!("{}\n", format_args!($($text)*)) };
}

macro_rules! eprint {
    ($($text:tt)*) => { $crate::print::to_stderr(format_args!($($text)*)) };
}

macro_rules! eprintln {
    ($($text:tt)*) => { eprint!("{}\n", format_args!($($text)*)) };
}

/// Prints to stdout. Ignores a closed pipe, and exits on any other error, such as a full disk.
pub fn to_stdout(text: Arguments<'_>) {
    match stdout().write_fmt(text) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            eprintln!("error: write to stdout: {error}");
            std::process::exit(1);
        }
        _ => {}
    }
}

/// Prints to stderr. Errors are ignored, because there is nowhere to report them.
pub fn to_stderr(text: Arguments<'_>) {
    let _ = stderr().write_fmt(text);
}
