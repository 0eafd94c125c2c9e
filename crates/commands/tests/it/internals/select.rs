use ottla_admin::selection::Selection;
use ottla_commands::internals::{pair, partitions};

#[test]
fn topic_is_parsed_with_optional_partition_ranges() {
    assert_eq!(partitions("a").unwrap(), Selection { topic: "a".into(), partitions: None });
    assert_eq!(partitions("a:5,1-3,2").unwrap().partitions, Some(vec![1, 2, 3, 5]));
    for wrong in ["", ":1", "a:", "a:x", "a:-1", "a:1-", "a:5-3"] {
        assert!(partitions(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn pair_is_split_at_the_first_equals_sign() {
    assert_eq!(pair("a=b=c").unwrap(), ("a".into(), "b=c".into()));
    assert_eq!(pair("a=").unwrap(), ("a".into(), "".into()));
    assert!(pair("a").is_err() && pair("=b").is_err());
}
