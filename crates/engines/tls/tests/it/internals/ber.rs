//! The reader and writer of BER.

use ottla_tls::internals::{Malformed, OCTET_STRING, Reader, SEQUENCE, encode};

#[test]
fn nested_segments_of_indefinite_length_are_joined() {
    let mut reader = Reader(b"\x24\x80\x04\x02ab\x24\x80\x04\x01c\0\0\0\0\x02\x02\x01\x00");
    assert_eq!(reader.octets().unwrap().as_ref(), b"abc");
    assert_eq!(reader.number(), Ok(256));
    assert!(reader.is_empty());
}

#[test]
fn deep_nesting_is_rejected_without_overflowing_the_stack() {
    let nested = [[SEQUENCE, 0x80].repeat(100_000), vec![0; 200_000]].concat();
    assert!(Reader(&nested).any().is_err());
}

#[test]
fn oid_has_one_encoding() {
    assert_eq!(Reader(b"\x06\x03\x55\x04\x03").oid().unwrap(), "2.5.4.3");
    assert_eq!(Reader(b"\x06\x04\x55\x04\x80\x03").oid(), Err(Malformed));
    assert_eq!(Reader(b"\x06\x03\x55\x04\x83").oid(), Err(Malformed));
}

#[test]
fn encoded_element_is_read_back_at_each_size_of_length() {
    for (length, header) in [(0, 2), (127, 2), (128, 3), (255, 3), (256, 4), (65_536, 5)] {
        let encoded = encode(OCTET_STRING, &[&vec![7; length]]);
        assert_eq!(encoded.len(), header + length);
        assert_eq!(Reader(&encoded).octets().unwrap().len(), length);
    }
}
