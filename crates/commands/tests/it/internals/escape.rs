use std::io::Write;

use ottla_commands::internals::{Guarded, line};

#[test]
fn line_has_no_line_break_or_terminal_control() {
    assert_eq!(line("größe\r\n\x1b[2J\u{9b}\u{2028}\u{202e}."), r"größe\r\n\u{1b}[2J\u{9b}\u{2028}\u{202e}.");
}

#[test]
fn terminal_gets_only_layout_and_a_pipe_gets_every_byte() {
    let bytes = &b"a\tb\r\n\r\x1b]0;\x07\xc2\x9b\x9b\n"[..];
    for (is_terminal, expected) in [(false, bytes), (true, b"a\tb\r\n\\u000d\\u001b]0;\\u0007\\u009b\\x9b\n")]
    {
        let mut guarded = Guarded { out: Vec::new(), is_terminal };
        guarded.write_all(bytes).unwrap();
        assert_eq!(guarded.out, expected);
    }
}
