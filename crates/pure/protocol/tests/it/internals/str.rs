use std::collections::HashMap;

use bytes::Bytes;
use ottla_protocol::Str;

#[test]
fn str_key_can_be_looked_up_by_its_text() {
    let frame = Bytes::from_static(b"..topic");
    let topics = HashMap::from([(Str::from_utf8(frame.slice(2..)).unwrap(), 1)]);
    assert_eq!(topics.get("topic"), Some(&1));
    let mut sorted = [Str::from("b"), Str::from("a")];
    sorted.sort();
    assert_eq!(sorted, ["a", "b"]);
    assert_eq!(Str::from("topic").detached(), "topic");
    assert!(Str::from_utf8(Bytes::from_static(&[0xc3])).is_err());
}
