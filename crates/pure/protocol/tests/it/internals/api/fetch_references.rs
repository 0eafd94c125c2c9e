use ottla_protocol::Message;
use ottla_protocol::api::fetch::{FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData};
use ottla_protocol::api::fetch_references::{
    ExtendedFetchRequest, FetchExtent, TaggedFetchRequest, TaggedFetchResponse, TaggedPartitionData,
};
use ottla_protocol::schema::{StructSchema, Type};

/// Describes all fields of a struct and of its nested structs, except those with Ottla's tags.
fn kafkas_fields(schema: &StructSchema) -> Vec<String> {
    let fields = schema.fields.iter().filter(|field| field.tag < Some(10000)).map(|field| {
        let kind = match field.ty {
            Type::Array(Type::Struct(nested)) => format!("{:?}", kafkas_fields(nested)),
            ref other => format!("{other:?}"),
        };
        let flags = (field.tag, &field.default, field.ignorable, field.never_flexible);
        format!("{} {kind} {:?} {:?} {flags:?}", field.name, field.versions, field.nullable)
    });
    fields.collect()
}

#[test]
fn tagged_messages_have_kafkas_schema_except_for_the_tag() {
    for (tagged, plain) in [
        (TaggedFetchRequest::SCHEMA, FetchRequest::SCHEMA),
        (ExtendedFetchRequest::SCHEMA, FetchRequest::SCHEMA),
        (TaggedFetchResponse::SCHEMA, FetchResponse::SCHEMA),
    ] {
        assert_eq!((tagged.versions, tagged.flexible), (plain.versions, plain.flexible));
        assert_eq!(kafkas_fields(tagged.body), kafkas_fields(plain.body));
    }
}

#[test]
fn kafkas_request_skips_the_hash() {
    let plain = FetchRequest { max_wait_ms: 7, ..Default::default() };
    let bytes = TaggedFetchRequest::new(plain.clone(), 5).encode_to_bytes(17).unwrap();
    assert!(bytes.ends_with(&[0x90, 0x4e, 8, 0, 0, 0, 0, 0, 0, 0, 5]), "{bytes:?}");
    assert_eq!(FetchRequest::decode_all(bytes.clone(), 17).unwrap(), plain);
    assert_eq!(TaggedFetchRequest::decode_all(bytes, 17).unwrap().split(), (plain, 5));
}

#[test]
fn request_for_delayed_records_differs_only_by_its_tag_from_version_12_on() {
    let (plain, delayed) = (FetchRequest::default(), ExtendedFetchRequest::with_delayed(Default::default()));
    assert_eq!(delayed.encode_to_bytes(11).unwrap(), plain.encode_to_bytes(11).unwrap());
    let bytes = delayed.encode_to_bytes(12).unwrap();
    assert!(bytes.ends_with(&[1, 0x91, 0x4e, 1, 1]), "{bytes:?}");
    assert_eq!(FetchRequest::decode_all(bytes, 12).unwrap(), plain);
}

#[test]
fn kafkas_response_skips_the_extents() {
    let partitions = vec![PartitionData { high_watermark: 3, ..Default::default() }];
    let responses = vec![FetchableTopicResponse { partitions, ..Default::default() }];
    let plain = FetchResponse { responses, ..Default::default() };
    let extent = FetchExtent { end_offset: 3, length: 100, ..Default::default() };
    let tagged = TaggedFetchResponse::new(plain.clone(), |_, data| {
        TaggedPartitionData::new(data, vec![extent.clone()])
    });
    let bytes = tagged.encode_to_bytes(17).unwrap();
    assert_eq!(FetchResponse::decode_all(bytes.clone(), 17).unwrap(), plain);
    assert_eq!(TaggedFetchResponse::decode_all(bytes, 17).unwrap(), tagged);
    assert_eq!(tagged.split(|_, data| data.split().0), plain);
}
