use ottla_client::model::ErrorCode;
use ottla_commands::internals::{class, double, exception, hash_order};

#[test]
fn javas_order_of_strings() {
    // As Apache Kafka 4.3.1 lists these topics.
    let topics = vec!["t-assign", "t-plain", "t-wide", "t.dots_under"];
    assert_eq!(hash_order(topics, |topic| topic), ["t-plain", "t-assign", "t.dots_under", "t-wide"]);
}

#[test]
fn javas_doubles() {
    let printed = [0.0, 1000.0, 0.25, 1e7, 1_234_567_890.0, 1e-4].map(double);
    assert_eq!(printed, ["0.0", "1000.0", "0.25", "1.0E7", "1.23456789E9", "1.0E-4"]);
    let printed = [-0.0, f64::NAN, f64::NEG_INFINITY, f64::from_bits(1), f64::MAX].map(double);
    assert_eq!(printed, ["-0.0", "NaN", "-Infinity", "4.9E-324", "1.7976931348623157E308"]);
    let printed = [0.1, 0.001, 1e10, f32::from_bits(1), 1_048_576.0 + 0.25].map(double);
    assert_eq!(printed, ["0.1", "0.001", "1.0E10", "1.4E-45", "1048576.2"]);
}

#[test]
fn exceptions_have_javas_names() {
    assert_eq!(
        exception(&ErrorCode::GroupIdNotFound.into()),
        "org.apache.kafka.common.errors.GroupIdNotFoundException: The group id does not exist."
    );
    assert_eq!(class(ErrorCode::InvalidTopicException), "InvalidTopicException");
    assert_eq!(class(ErrorCode::RequestTimedOut), "TimeoutException");
}
