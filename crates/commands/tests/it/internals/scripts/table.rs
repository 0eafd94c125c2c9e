use ottla_commands::internals::{table_line as line, width};

#[test]
fn cells_are_padded_to_their_width() {
    assert_eq!(line(&["a", "bcd", "e"], &[3, 2]), "a   bcd e");
    assert_eq!(line(&["ü", ""], &[2, 3]), "ü     ");
    assert_eq!(width(3, ["a", "abcd"].into_iter()), 4);
}
