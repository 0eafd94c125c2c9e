use ottla_protocol::{PrivateKey, RequestKey};

#[test]
fn keys_ascend_and_are_found_by_number_and_by_index() {
    assert!(RequestKey::all().map(RequestKey::number).is_sorted());
    for (index, key) in RequestKey::all().enumerate() {
        assert_eq!((key.index(), RequestKey::from_i16(key.number())), (index, Some(key)));
    }
    assert_eq!(RequestKey::all().count(), RequestKey::COUNT);
    assert_eq!([-1, 19_999, i16::MAX].map(RequestKey::from_i16), [None; 3]);
}

#[test]
fn private_messages_are_flexible_and_responses_start_with_throttle_time_and_error() {
    for key in PrivateKey::ALL {
        let [request, response] = key.schemas();
        assert!(*key as i16 >= 20_000 && request.versions == response.versions, "{key:?}");
        for schema in [request, response] {
            assert!(schema.api_key == Some(*key as i16) && schema.flexible.contains(0), "{key:?}");
        }
        let first: Vec<_> = response.body.fields.iter().take(2).map(|field| field.name).collect();
        assert_eq!(first, ["ThrottleTimeMs", "ErrorCode"]);
    }
}
