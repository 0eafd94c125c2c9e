//! The line and the axes of a chart.

use ottla_console::internals::{Chart, Unit};

#[test]
fn unknown_value_leaves_a_gap() {
    let points = [(0, Some(2.0)), (20_000, None), (40_000, Some(1.0)), (60_000, None)];
    let chart = Chart::new("", Unit::Records, &points);
    assert_eq!((&*chart.line, &*chart.latest), ("M0.0 0.0h0M400.0 50.0h0", ""));
}

#[test]
fn axis_ends_at_a_round_number_above_the_highest_value() {
    assert_eq!([0.0, 2.5, 100.0, 810.0].map(|it| Unit::Records.ceiling(it)), [2.0, 3.0, 100.0, 1000.0]);
    assert_eq!(Unit::BytesPerSecond.ceiling(35_000.0), 40.0 * 1024.0);
    let now = 1_700_000_000_000;
    let chart = Chart::new("", Unit::Records, &[(now - 30_000, Some(0.0)), (now, Some(100.0))]);
    assert_eq!((&*chart.line, &*chart.latest), ("M300.0 100.0h0L600.0 0.0", "100"));
    assert_eq!(chart.times, ["22:12:20", "22:12:50", "22:13:20"]);
}
