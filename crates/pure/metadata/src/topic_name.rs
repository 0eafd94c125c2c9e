//! The rule for legal topic names. The messages are Kafka's.

/// Longest legal name: it must fit into a directory name together with the partition and a suffix.
const NAME_LEN_MAX: usize = 249;

/// Returns why `name` is no topic name (`INVALID_TOPIC_EXCEPTION`), or `None` if it is one.
pub fn invalid_topic_name(name: &str) -> Option<String> {
    if name.is_empty() {
        return Some("Topic name is invalid: the empty string is not allowed".into());
    }
    if name == "." || name == ".." {
        return Some(format!("Topic name is invalid: '{name}' is not allowed"));
    }
    // Java counts UTF-16 units.
    if name.encode_utf16().count() > NAME_LEN_MAX {
        return Some(format!(
            "Topic name is invalid: the length of '{name}' is longer than the max allowed length {NAME_LEN_MAX}"
        ));
    }
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (!name.bytes().all(legal)).then(|| {
        format!(
            "Topic name is invalid: '{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' \
             and '-'"
        )
    })
}
