//! Repeats the messages of failed tests in a part's error, because the background parts print much after them.

use std::io::{BufRead, BufReader};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Result, anyhow};

use crate::command;

/// The lines to repeat of each panic, including the one with its location.
const LINES_PER_PANIC: usize = 4;
const LINES_MAX: usize = 5 * LINES_PER_PANIC;
const LINE_CHARS_MAX: usize = 400;

/// Runs `cargo test` like [`command::run`].
pub fn run_tests(mut tests: Command) -> Result<()> {
    let (reader, writer) = std::io::pipe()?;
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let lines = BufReader::new(reader).split(b'\n').map_while(Result::ok);
        let lines = lines.map(|line| String::from_utf8_lossy(&line).into_owned());
        drop(sender.send(panics(lines.inspect(|line| println!("{line}")))));
    });
    let outcome = command::run(tests.stdout(writer));
    drop(tests);
    // A process that a test has left behind can keep the pipe open.
    let messages = receiver.recv_timeout(Duration::from_secs(5)).unwrap_or_default();
    outcome.map_err(|error| anyhow!("{error:#}\n{}", messages.join("\n")))
}

/// Reads all lines, and returns the beginning of each of the first panics.
fn panics(lines: impl Iterator<Item = String>) -> Vec<String> {
    let (mut kept, mut wanted) = (Vec::new(), 0);
    for line in lines {
        if line.contains(" panicked at ") {
            wanted = LINES_PER_PANIC;
        }
        if wanted > 0 && kept.len() < LINES_MAX {
            kept.push(line.chars().take(LINE_CHARS_MAX).collect());
            wanted -= 1;
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_repeats_the_beginning_of_a_panic() {
        let mut tests = Command::new("sh");
        tests.args(["-c", "seq 1 2; echo thread a panicked' at' b; seq 3 9; exit 1"]);
        let error = run_tests(tests).unwrap_err().to_string();
        assert!(error.ends_with("exit status: 1\nthread a panicked at b\n3\n4\n5"), "{error}");
    }
}
