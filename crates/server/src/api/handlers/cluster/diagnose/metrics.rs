//! The node's metrics as text, without the series of topics and groups that the sender may not describe.

use bytes::Bytes;
use ottla_auth::acl::Operation;

use crate::api::access::Access;
use crate::api::context::RequestContext;
use crate::roles::Node;

/// Returns the page, which is empty while the node starts or stops.
pub async fn page(node: &Node, context: &RequestContext) -> Bytes {
    let (page, access) = (node.metrics_page().await, Access::new(node.broker(), context).quiet());
    if !access.is_enabled() {
        return page.into();
    }
    let is_visible = |(name, value): (&str, String)| match name {
        "topic" => access.allows_topic(Operation::Describe, &value),
        "consumergroup" | "group" => access.allows_group(Operation::Describe, &value),
        "transactional_id" => access.allows_transactional_id(Operation::Describe, &value),
        _ => true,
    };
    let lines = page.split_inclusive('\n').filter(|line| labels(line).all(is_visible));
    lines.collect::<String>().into()
}

/// Returns the names and unescaped values of the labels in one line of a page.
pub fn labels(line: &str) -> impl Iterator<Item = (&str, String)> {
    let mut rest = line.split_once('{').filter(|_| !line.starts_with('#')).map_or("", |(_, labels)| labels);
    std::iter::from_fn(move || {
        let (name, quoted) = rest.trim_start_matches(',').split_once("=\"")?;
        let (mut characters, mut value) = (quoted.chars(), String::new());
        loop {
            value.push(match characters.next()? {
                '"' => break,
                '\\' => characters.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })?,
                other => other,
            });
        }
        rest = characters.as_str();
        Some((name, value))
    })
}
