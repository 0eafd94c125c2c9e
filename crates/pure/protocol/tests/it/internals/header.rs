use bytes::Bytes;
use ottla_protocol::{ApiKey, DecodeErrorKind, Decoder, RequestHeader};

#[test]
fn header_decoding_rejects_unknown_keys_but_accepts_unknown_versions() {
    let mut d = Decoder::new(Bytes::from_static(&[0, 120, 0, 0, 0, 0, 0, 1, 0xff, 0xff]));
    let error = RequestHeader::decode_frame(&mut d).unwrap_err();
    assert_eq!(error.kind(), DecodeErrorKind::UnknownKey(120));

    let mut d = Decoder::new(Bytes::from_static(&[0, 18, 0, 99, 0, 0, 0, 1, 0, 1, b'c', 0]));
    let (key, header) = RequestHeader::decode_frame(&mut d).unwrap();
    assert_eq!((key, header.request_api_version), (ApiKey::ApiVersions, 99));
    assert_eq!(header.client_id.as_deref(), Some("c"));
    assert_eq!(d.remaining(), 0);
}
