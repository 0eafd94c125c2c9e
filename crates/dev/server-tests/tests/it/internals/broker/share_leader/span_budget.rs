use ottla_delivery::SPAN_BYTES;
use ottla_server::internals::{SPANS_MIN, SpanBudget};

#[test]
fn holder_gets_half_of_what_the_others_leave_and_always_a_few_spans() {
    let budget = SpanBudget::new(1_000 * SPAN_BYTES);
    let (mut first, second) = (budget.charge(500), budget.charge(0));
    assert_eq!([first.spans_max(), second.spans_max()], [500, 250]);
    assert_eq!([1, 10, 1_000].map(|partitions| first.equal_share(partitions)), [500, 100, SPANS_MIN]);
    first.set(2_000);
    assert_eq!(second.spans_max(), SPANS_MIN);
    drop(first);
    assert_eq!((budget.usage(), second.spans_max()), ((0, 1_000), 500));
}
