//! The limits of the history.

use ottla_console::internals::{History, POINTS_MAX, SERIES_MAX, Subject};

#[test]
fn history_is_bounded_and_makes_room_for_a_viewed_series() {
    let (mut history, group) = (History::default(), |number: usize| Subject::Group(number.to_string()));
    history.view(group(0));
    (0..2 * SERIES_MAX).for_each(|number| history.add(group(number), (0, Some(1.0))));
    (1..=POINTS_MAX as i64).for_each(|time| history.add(group(0), (time, Some(0.0))));
    assert_eq!(history.view(group(2 * SERIES_MAX - 1)), []);
    history.add(group(2 * SERIES_MAX - 1), (1, Some(5.0)));
    assert_eq!(history.view(group(2 * SERIES_MAX - 1)), [(1, Some(5.0))]);
    let points = history.view(group(0));
    assert_eq!((history.series.len(), points.len(), points[0]), (SERIES_MAX, POINTS_MAX, (1, Some(0.0))));
}
