//! Parses the topics of a ConsumerProtocolSubscription, which begins with an i16 version and an array of topics.

use ottla_protocol::Str;

/// The most topics that are parsed, which happens under the coordinator's lock. A member with more is treated as
/// subscribed to every topic.
const TOPICS_MAX: usize = 100_000;

/// Returns the topics of a subscription of any version, or `None` if `metadata` is malformed or has too many.
pub(super) fn topics(metadata: &[u8]) -> Option<Vec<Str>> {
    let (version, rest) = metadata.split_first_chunk()?;
    if i16::from_be_bytes(*version) < 0 {
        return None;
    }
    let (count, mut rest) = rest.split_first_chunk()?;
    let count = usize::try_from(i32::from_be_bytes(*count)).ok().filter(|count| *count <= TOPICS_MAX)?;
    let mut topics = Vec::new();
    for _ in 0..count {
        let (length, tail) = rest.split_first_chunk()?;
        let length = usize::try_from(i16::from_be_bytes(*length)).ok()?;
        let (topic, tail) = tail.split_at_checked(length)?;
        topics.push(Str::from(std::str::from_utf8(topic).ok()?));
        rest = tail;
    }
    Some(topics)
}

#[cfg(test)]
mod tests {
    use super::topics;

    #[test]
    fn topics_are_parsed_unless_subscription_is_truncated() {
        let metadata = b"\0\x03\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff";
        assert_eq!(topics(metadata), Some(vec!["a".into(), "bc".into()]));
        assert_eq!(topics(b""), None);
        assert_eq!(topics(b"\0\0\x7f\xff\xff\xff\0\x01a"), None);
        assert_eq!(topics(b"\0\0\0\0\0\x01\0\x05a"), None);
    }
}
