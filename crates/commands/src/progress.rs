//! A progress bar on stderr with count, rate and remaining time. It is drawn only on a terminal.

use std::fmt::Write;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressState, ProgressStyle};

const REDRAWS_PER_SECOND: u8 = 5;

/// Creates a bar that counts `unit`s and clears itself when it is dropped.
pub fn bar(unit: &'static str, total: Option<u64>) -> ProgressBar {
    let total = total.filter(|total| *total > 0);
    let template = match total {
        Some(_) => "{pos} of {len} {msg} ({percent} %){rate}, {eta} left {wide_bar}",
        None => "{pos} {msg}{rate}",
    };
    let rate = |state: &ProgressState, out: &mut dyn Write| {
        // Below one per second, the remaining time is more useful.
        if state.per_sec() >= 1.0 {
            let _ = write!(out, ", {:.0}/s", state.per_sec());
        }
    };
    let style = ProgressStyle::with_template(template).expect("the progress template is valid");
    ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr_with_hz(REDRAWS_PER_SECOND))
        .with_style(style.with_key("rate", rate))
        .with_message(unit)
        .with_finish(ProgressFinish::AndClear)
}

/// Creates a bar like [`bar`] for bytes that are being copied. Its message follows the remaining time.
pub fn bytes_bar() -> ProgressBar {
    let template = "{binary_bytes} of {binary_total_bytes} copied ({percent} %), {eta} left {msg} {wide_bar}";
    bar("", None).with_style(ProgressStyle::with_template(template).expect("the progress template is valid"))
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    /// A terminal that passes on the text written to it.
    #[derive(Debug)]
    struct Screen(Sender<String>);

    #[rustfmt::skip]
    impl indicatif::TermLike for Screen {
        fn width(&self) -> u16 { 200 }
        fn move_cursor_up(&self, _: usize) -> io::Result<()> { Ok(()) }
        fn move_cursor_down(&self, _: usize) -> io::Result<()> { Ok(()) }
        fn move_cursor_right(&self, _: usize) -> io::Result<()> { Ok(()) }
        fn move_cursor_left(&self, _: usize) -> io::Result<()> { Ok(()) }
        fn write_line(&self, text: &str) -> io::Result<()> { self.write_str(text) }
        fn write_str(&self, text: &str) -> io::Result<()> { self.0.send(text.into()).map_err(io::Error::other) }
        fn clear_line(&self) -> io::Result<()> { Ok(()) }
        fn flush(&self) -> io::Result<()> { Ok(()) }
    }

    #[test]
    fn bar_shows_rate_and_with_a_total_also_percent_and_time_left() {
        for (done, total, expected) in [
            (1_000_000, None, r"1000000 records, [0-9]+/s"),
            (1_000_000, Some(4_000_000), r"1000000 of 4000000 records \(25 %\), [0-9]+/s, [0-9]+\w left"),
            (0, Some(10), r"0 of 10 records \(0 %\), \w+ left"),
            (0, Some(0), r"0 records *$"),
        ] {
            let (screen, written) = channel();
            let bar = bar("records", total);
            bar.set_draw_target(ProgressDrawTarget::term_like(Box::new(Screen(screen))));
            bar.set_position(done);
            let text: String = written.try_iter().collect();
            assert!(regex::Regex::new(expected).unwrap().is_match(&text), "{text}");
        }
    }
}
