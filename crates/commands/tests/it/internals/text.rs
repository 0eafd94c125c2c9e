use std::io;

use ottla_commands::internals::{Lines, LoneCr};

/// Returns the lines, each followed by `|`.
fn lines(bytes: &[u8], lone_cr: LoneCr) -> io::Result<Vec<u8>> {
    let (mut lines, mut all) = (Lines::new(bytes, lone_cr), Vec::new());
    while let Some(line) = lines.next_line()? {
        all.extend(line.into_iter().chain(*b"|"));
    }
    Ok(all)
}

#[test]
fn endings_and_an_initial_mark_are_not_content() {
    for (input, expected) in [
        (&b"a\r\n\r\nb\nc"[..], &b"a||b|c|"[..]),
        (b"a\r\rb\r", b"a||b|"),
        (b"\xef\xbb\xbfa\n\xef\xbb\xbfb\xff\n", b"a|\xef\xbb\xbfb\xff|"),
        (b"\xff\xfe\xfc\0\r\0\n\0b\0", "ü|b|".as_bytes()),
        (b"\xfe\xff\0a\0\n\0b\0\n", b"a|b|"),
        (b"a\0\n", b"a\0|"),
        (b"\xef\xbb\xbf", b""),
        (b"", b""),
    ] {
        for lone_cr in [LoneCr::EndsLine, LoneCr::EndsLineWithoutLf] {
            assert_eq!(lines(input, lone_cr).unwrap(), expected, "{input:x?}");
        }
    }
    assert!(lines(b"\xff\xfeodd", LoneCr::EndsLine).is_err());
}

#[test]
fn lone_cr_between_lfs_ends_a_line_only_as_in_java() {
    assert_eq!(lines(b"a\rb\nc\rd", LoneCr::EndsLine).unwrap(), b"a|b|c|d|");
    assert_eq!(lines(b"a\rb\nc\rd", LoneCr::EndsLineWithoutLf).unwrap(), b"a\rb|c\rd|");
}
