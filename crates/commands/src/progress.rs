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
