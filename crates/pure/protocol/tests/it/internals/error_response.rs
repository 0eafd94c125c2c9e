use bytes::Bytes;
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::error_response::{ErrorBuilder, RequestTree, encode, has_error_field};
use ottla_protocol::internals::encode_tree;
use ottla_protocol::schema::{StructSchema, Type};
use ottla_protocol::{ApiKey, Decoder, Encoder, Message, ResponseHeader, Tree};

const ID: Uuid = Uuid([7; 16]);

/// For each API key and version, the error response to a request with one element per array must decode completely
/// and contain the error code.
#[test]
fn every_request_has_an_error_response() {
    let code = ErrorCode::NotController;
    for key in ApiKey::ALL.iter().copied().filter(|key| !key.stable_versions().is_empty()) {
        assert!(has_error_field(key), "{key:?}");
        for version in key.stable_versions().iter() {
            let mut e = Encoder::new();
            let schema = key.request_schema();
            encode_tree(&mut e, schema, &sample(schema.body, version), version).unwrap();
            let request =
                RequestTree::decode(key, version, e.finish_bytes().unwrap()).expect("the sample decodes");
            let response = (ErrorBuilder { version, code }).of_request(key, &request.body);
            let response = response.unwrap_or_else(|| panic!("{key:?} {version} has no error response"));
            let mut d = Decoder::new(encode(key.into(), version, 7, &response).unwrap());
            let header = ResponseHeader::decode(&mut d, key.response_header_version(version)).unwrap();
            assert_eq!(header.correlation_id, 7);
            let decoded = key.response_schema().decode(&mut d, version).unwrap();
            d.finish().unwrap_or_else(|error| panic!("{key:?} {version}: {error}"));
            let text = decoded.tree(version).to_string();
            assert!(text.contains(&format!("ErrorCode\":{}", code.code())), "{key:?} {version}: {text}");
        }
    }
}

#[test]
fn error_response_repeats_the_names_of_the_request() {
    let failed = |key: ApiKey, version| {
        let request = sample(key.request_schema().body, version);
        (ErrorBuilder { version, code: ErrorCode::NotController })
            .of_request(key, &request)
            .unwrap()
            .to_string()
    };
    let responses = include_str!("../../../testdata/error-responses.txt").lines().map(|line| {
        let (request, response) = line.split_once(' ').expect("a line is `Key/version response`");
        let (name, version) = request.split_once('/').expect("a line begins with `Key/version`");
        let key = ApiKey::ALL.iter().copied().find(|key| key.name() == name);
        (
            key.unwrap_or_else(|| panic!("{name} is not an API key")),
            version.parse().expect("the version is a number"),
            response,
        )
    });
    for (key, version, response) in responses {
        assert_eq!(failed(key, version), response, "{key:?} {version}");
    }
}

#[test]
fn request_names_a_partition_by_topic_name_or_id() {
    let name_of = |id: Uuid| (id == ID).then(|| "by id".to_owned());
    let request =
        |key: ApiKey, version| RequestTree { key, version, body: sample(key.request_schema().body, version) };
    for (key, version, topic) in [
        (ApiKey::Produce, 9, "Name"),
        (ApiKey::Produce, 13, "by id"),
        (ApiKey::Fetch, 17, "by id"),
        (ApiKey::ListOffsets, 7, "Name"),
        (ApiKey::DescribeProducers, 0, "Name"),
        (ApiKey::ElectLeaders, 2, "Topic"),
    ] {
        let sampled = request(key, version);
        assert!(sampled.names(topic, 5, &name_of), "{key:?}");
        assert!(!sampled.names(topic, 6, &name_of) && !sampled.names("other", 5, &name_of), "{key:?}");
    }
    assert!(!request(ApiKey::Heartbeat, 4).names("Name", 5, &name_of));
}

/// Builds a sample with one element per array. Each string is the name of its field, and each number is 5.
fn sample(schema: &StructSchema, version: i16) -> Tree {
    fn value(name: &'static str, ty: Type, version: i16) -> Tree {
        match ty {
            Type::Bool => Tree::Bool(true),
            Type::Float64 => Tree::Float(5.0),
            Type::Uuid => Tree::Uuid(ID),
            Type::String => Tree::String(name.into()),
            Type::Bytes | Type::Records => Tree::Bytes(Bytes::new()),
            Type::Array(element) => Tree::Array(vec![value(name, *element, version)]),
            Type::Struct(schema) => sample(schema, version),
            _ => Tree::Int(5),
        }
    }
    let present = schema.fields.iter().filter(|field| field.versions.contains(version));
    Tree::Struct(present.map(|field| (field.name, value(field.name, field.ty, version))).collect())
}
