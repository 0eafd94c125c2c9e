use ottla_protocol::ApiKey;
use ottla_protocol::Listener::{Broker, Controller};

#[test]
fn numbers_are_those_of_the_schemas() {
    for (number, &key) in ApiKey::ALL.iter().enumerate() {
        assert_eq!(key as usize, number);
        assert_eq!(key.request_schema().api_key, Some(key as i16));
        assert_eq!(key.response_schema().api_key, Some(key as i16));
        assert_eq!(key.request_schema().versions, key.response_schema().versions, "{key}");
        assert_eq!(key.request_schema().body.name, format!("{key}Request"));
    }
    assert_eq!(ApiKey::from_i16(-1), None);
    assert_eq!(ApiKey::from_i16(95), None);
}

#[test]
fn listeners_serve_as_many_keys_as_apache_kafka() {
    let served = |listener| {
        ApiKey::ALL
            .iter()
            .filter(|key| key.is_served_on(listener) && !key.stable_versions().is_empty())
            .count()
    };
    assert_eq!((served(Broker), served(Controller)), (79, 42));
}
