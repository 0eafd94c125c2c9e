use ottla_http::metrics::{Labels, Page};
use ottla_server::internals::labels;

#[test]
fn labels_are_read_as_they_were_written() {
    let (mut page, group) = (Page::default(), "a\",topic=\"b\\n\n{é}");
    page.gauge("lag", "Help {topic=\"x\"}.").sample(&Labels::of("group", group).and("topic", "t"), 1);
    let page = page.finish();
    let found: Vec<_> = page.lines().flat_map(labels).collect();
    assert_eq!(found, [("group", group.to_owned()), ("topic", "t".to_owned())]);
}
