use ottla_model::{TopicPartition, Uuid};
use ottla_server::internals::{REQUESTS_MAX, RequestedDirs};

#[test]
fn oldest_request_makes_room_and_a_request_is_used_once() {
    let mut requested = RequestedDirs::default();
    let partition = |index| TopicPartition::new("t", index);
    for index in (0..REQUESTS_MAX as i32).chain([0, -1]) {
        requested.insert(partition(index), Uuid::ONE);
    }
    assert_eq!(
        [0, 0, 1, 2].map(|index| requested.take(&partition(index)).is_some()),
        [true, false, false, true]
    );
}
