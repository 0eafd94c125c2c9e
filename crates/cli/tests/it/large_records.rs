//! `ottla produce` follows the size limit of its topic.

use crate::commands::{broker, file, prints, remarks};

#[test]
fn record_may_be_as_large_as_its_topic_allows_and_errors_name_the_limit() {
    let broker = broker();
    let at = broker.bootstrap_servers();
    prints(&at, "topics create t -p 1 --config max.message.bytes=3000000");
    let [small, large, huge] = [2000, 2_999_000, 3_100_000].map(|size| file(&"x".repeat(size)));
    let [small, large, huge] = [&small, &large, &huge].map(|it| it.path().display());
    for options in ["--acks all", "--transactional-id a"] {
        prints(&at, &format!("produce t {options} {small} {large} {small}"));
        remarks(&at, &format!("produce t {options} {huge}"), 2, "max.message.bytes of t (3000000 bytes)");
        let own = format!("produce t {options} {large} -X max.request.size=5000");
        remarks(&at, &own, 2, "max.request.size (5000 bytes)");
    }
    assert_eq!(prints(&at, "consume t -e -f %S,"), "2000,2999000,2000,".repeat(2));
    prints(&at, "topics create u -p 1 --config max.message.bytes=1000");
    remarks(&at, &format!("produce u {small}"), 1, "max.message.bytes of u (1000 bytes)");
}

#[test]
fn record_that_the_broker_would_reject_is_not_sent_without_acknowledgements() {
    let broker = broker();
    let at = broker.bootstrap_servers();
    prints(&at, "topics create t -p 1 --config max.message.bytes=3000000");
    let lines = file(&format!("{}\n{}\nlast\n", "x".repeat(2_999_000), "x".repeat(2_999_960)));
    remarks(&at, &format!("produce t --acks 0 --lines {}", lines.path().display()), 2, "exceeds");
    assert_eq!(prints(&at, "consume t -o beginning -n 2 -f %S,"), "2999000,4,");
}
