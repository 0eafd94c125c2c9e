//! The comparison of two texts.

use ottla_console::internals::{Difference, LINES_MAX};

#[test]
fn difference_of_large_texts_is_cut_with_a_note() {
    let lines = |prefix: &str| String::from_iter((0..4000).map(|number| format!("{prefix}{number}\n")));
    let difference = Difference::new(String::new(), &lines("a"), &lines("b"));
    assert_eq!(difference.hunks.iter().flatten().count(), LINES_MAX);
    assert_eq!(difference.summary, "4,000 lines added, 4,000 removed; only the beginning is shown");
}
