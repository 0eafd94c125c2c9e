use ottla_model::Uuid;
use ottla_server::internals::{ConnectionMeter, Reading, TopicMark, shortened};

#[test]
fn meter_keeps_the_last_eight_topics_with_the_most_recent_first() {
    let meter = ConnectionMeter::default();
    (1..=10).chain([5, 5, 3]).for_each(|id| meter.used(Uuid::from_u128(id)));
    assert_eq!(meter.take().topics, [3, 5, 10, 9, 8, 7, 6, 4].map(|id| TopicMark::of(Uuid::from_u128(id))));
    assert_eq!(meter.read(), Reading::default());
}

#[test]
fn long_name_is_cut_between_characters() {
    assert_eq!(shortened(&"€".repeat(2000)), "€".repeat(341));
}
