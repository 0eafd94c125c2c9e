//! Framing, limits and malformed input. The tests of `ottla-znodes` compare every operation with Apache ZooKeeper.

use ottla_zk_protocol::{
    Acl, Batch, ConnectRequest, ConnectResponse, Credentials, Decode, DecodeError, Encode, ErrorCode,
    MultiHeader, OpCode, PathError, Request, Response, split_frame, validate_path,
};

fn encoded(value: &impl Encode) -> Vec<u8> {
    let mut out = Vec::new();
    value.encode(&mut out);
    out
}

#[test]
fn request_frame_has_length_header_and_fields() {
    let mut out = Vec::new();
    Request::SetData { path: "/a", data: None, version: 7 }.write(1, &mut out);
    assert_eq!(out, b"\0\0\0\x16\0\0\0\x01\0\0\0\x05\0\0\0\x02/a\xff\xff\xff\xff\0\0\0\x07");
}

#[test]
fn frame_is_split_only_when_complete_and_within_the_limit() {
    let input = b"\0\0\0\x02abc";
    for end in 0..6 {
        assert_eq!(split_frame(&input[..end], 2), Ok(None));
    }
    assert_eq!(split_frame(input, 2), Ok(Some((&b"ab"[..], &b"c"[..]))));
    assert_eq!(split_frame(&input[..4], 1), Err(DecodeError::FrameLength { length: 2, bytes_max: 1 }));
    assert_eq!(split_frame(&[0xff; 4], 9), Err(DecodeError::FrameLength { length: -1, bytes_max: 9 }));
}

#[test]
fn handshake_round_trips_with_and_without_the_read_only_field() {
    for read_only in [None, Some(false), Some(true)] {
        let request =
            ConnectRequest { last_zxid_seen: 1, timeout_ms: 2, session_id: 3, password: &[4; 16], read_only };
        let bytes = encoded(&request);
        assert_eq!(bytes.len(), 44 + usize::from(read_only.is_some()));
        assert!(ConnectRequest::decode(&mut &bytes[..]) == Ok(request));
        let response = ConnectResponse::expired(read_only);
        let bytes = encoded(&response);
        assert_eq!(bytes, [&[0; 19][..], &[16], &[0; 17]].concat()[..36 + usize::from(read_only.is_some())]);
        assert!(ConnectResponse::decode(&mut &bytes[..]) == Ok(response));
    }
}

#[test]
fn multi_round_trips_and_every_prefix_is_truncated() {
    let create =
        Request::CreateTtl { path: "/a", data: Some(b""), acl: vec![Acl::OPEN], flags: 5, ttl_ms: 9 };
    let request = Request::Multi { requests: Batch(vec![Request::Check { path: "/", version: 1 }, create]) };
    let bytes = encoded(&request);
    assert_eq!(Request::decode(OpCode::MULTI, &mut &bytes[..]), Ok(request));
    for end in 0..bytes.len() {
        assert_eq!(Request::decode(OpCode::MULTI, &mut &bytes[..end]), Err(DecodeError::Truncated));
    }
}

#[test]
fn multi_rejects_nesting_and_parts_of_the_other_kind() {
    let nested = Request::Multi { requests: Batch::default() };
    let (read, write) =
        (Request::GetData { path: "/", watch: false }, Request::Delete { path: "/", version: 0 });
    for (op, part) in [(OpCode::MULTI, nested), (OpCode::MULTI, read), (OpCode::MULTI_READ, write)] {
        let expected = Err(DecodeError::Type(part.op().0));
        assert_eq!(Request::decode(op, &mut &encoded(&Batch(vec![part]))[..]), expected);
    }
    let nested = encoded(&MultiHeader { op: OpCode::MULTI, done: false, error: ErrorCode::OK });
    assert_eq!(Response::decode(OpCode::MULTI, &mut &nested[..]), Err(DecodeError::Type(14)));
}

#[test]
fn invalid_lengths_and_text_are_errors() {
    assert_eq!(<&str>::decode(&mut &encoded(&-2)[..]), Err(DecodeError::Length(-2)));
    assert_eq!(<&str>::decode(&mut &b"\0\0\0\x01\xff"[..]), Err(DecodeError::Utf8));
    assert_eq!(Vec::<Acl<'_>>::decode(&mut &encoded(&i32::MAX)[..]), Err(DecodeError::Truncated));
}

#[test]
fn debug_output_hides_credentials() {
    let request = Request::Auth { kind: 0, scheme: "digest", secret: Credentials(b"a:b") };
    assert_eq!(format!("{request:?}"), r#"Auth { kind: 0, scheme: "digest", secret: [hidden] }"#);
}

#[test]
fn path_validation_names_the_broken_rule() {
    for path in ["/", "/a/b", "/...", "/.a", "/a b", "/\u{a0}\u{d7ff}\u{f900}\u{ffef}"] {
        assert_eq!(validate_path(path), Ok(()), "{path}");
    }
    let (relative, empty, dots) = (PathError::Relative, PathError::EmptyName, PathError::Dots);
    for (path, error) in
        [("", relative), ("a", relative), ("/a/", empty), ("//a", empty), ("/.", dots), ("/../a", dots)]
    {
        assert_eq!(validate_path(path), Err(error), "{path}");
    }
    for c in ['\0', '\u{1f}', '\u{7f}', '\u{9f}', '\u{e000}', '\u{f8ff}', '\u{fff0}', '\u{1f600}'] {
        assert_eq!(validate_path(&format!("/a{c}")), Err(PathError::Character(c)));
    }
}
