//! The chart of the latency over time: a panel for each steady cell, with a logarithmic scale.

use super::figure::{Figure, columns_of};
use super::svg::{self, TEXT_COLOUR, WIDTH, text};

const TITLE: &str = "The longest time to an acknowledgement in each second";
/// The left and the right edge of a panel. The scale is to its left.
const LEFT: usize = 70;
const RIGHT: usize = WIDTH - 20;
/// The labels of the scale. Each is ten times the one before.
const SCALE: [&str; 6] = ["0.1 ms", "1 ms", "10 ms", "100 ms", "1 s", "10 s"];
const SCALE_START_MS: f64 = 0.1;
const DECADE_HEIGHT: usize = 26;
const PANEL_HEIGHT: usize = DECADE_HEIGHT * (SCALE.len() - 1);
/// The distance from one panel to the next.
const PANEL_STEP: usize = PANEL_HEIGHT + 54;
const FIRST_TOP: usize = 78;
const SECONDS_PER_LABEL: usize = 20;

/// Returns `None` if no figure has a timeline.
pub fn draw(figures: &[Figure]) -> Option<String> {
    let figures: Vec<&Figure> = figures.iter().filter(|figure| seconds(figure) > 0).collect();
    let columns = Some(columns_of(&figures)).filter(|columns| !columns.is_empty())?;
    let mut parts = vec![text(0, 42, "", "Lower is better."), svg::legend(330, &columns)];
    for (top, figure) in (FIRST_TOP..).step_by(PANEL_STEP).zip(&figures) {
        parts.extend(panel(figure, top));
    }
    Some(svg::document(TITLE, FIRST_TOP + PANEL_STEP * figures.len() - 28, &parts))
}

fn seconds(figure: &Figure) -> usize {
    figure.values.values().map(|value| value.timeline.len()).max().unwrap_or(0)
}

fn panel(figure: &Figure, top: usize) -> Vec<String> {
    let (bottom, seconds) = (top + PANEL_HEIGHT, seconds(figure));
    let x_of = |second: usize| LEFT + (RIGHT - LEFT) * second / seconds;
    let y_of = |ms: f64| {
        let height = (ms / SCALE_START_MS).log10() * DECADE_HEIGHT as f64;
        bottom as f64 - height.clamp(0.0, PANEL_HEIGHT as f64)
    };
    let mut parts = vec![text(LEFT, top - 8, r#"font-weight="bold""#, &figure.cell)];
    for (decade, label) in SCALE.into_iter().enumerate() {
        let y = bottom - decade * DECADE_HEIGHT;
        parts.push(text(LEFT - 8, y + 4, r#"font-size="12" text-anchor="end""#, label));
        parts.push(format!("<path d=\"M{LEFT} {y}H{RIGHT}\" stroke=\"{TEXT_COLOUR}\" opacity=\"0.3\"/>\n"));
    }
    for second in (0..=seconds).step_by(SECONDS_PER_LABEL) {
        let attributes = r#"font-size="12" text-anchor="middle""#;
        parts.push(text(x_of(second), bottom + 16, attributes, &format!("{second} s")));
    }
    for (column, value) in &figure.values {
        let point = |(second, ms): (usize, &f64)| format!("{},{:.1} ", x_of(second), y_of(*ms));
        let points: String = value.timeline.iter().enumerate().map(point).collect();
        let (points, colour) = (points.trim_end(), svg::colour(column));
        parts.push(format!(
            "<polyline points=\"{points}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"1.5\"/>\n"
        ));
    }
    parts
}
