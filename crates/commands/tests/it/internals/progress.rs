use std::io;
use std::sync::mpsc::{Sender, channel};

use indicatif::ProgressDrawTarget;
use ottla_commands::internals::bar;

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
