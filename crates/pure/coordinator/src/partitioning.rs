//! Maps a group id, transactional id or other coordinator key to a partition of its internal topic.

/// Returns the partition that coordinates `key`: Java's `String.hashCode`, made non-negative, modulo the partition
/// count.
pub fn partition_for(key: &str, partitions: i32) -> i32 {
    // `checked_abs` fails for `i32::MIN` only, which Kafka maps to 0.
    java_hash(key).checked_abs().unwrap_or(0) % partitions.max(1)
}

/// Returns Java's `String.hashCode`.
pub(crate) fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

#[cfg(test)]
mod tests {
    use super::partition_for;

    #[test]
    fn groups_hash_as_in_java() {
        assert_eq!(partition_for("", 50), 0);
        // "g-classic".hashCode() and friends, computed with jshell.
        assert_eq!(partition_for("a", 50), 97 % 50);
        assert_eq!(partition_for("ab", 1000), (97 * 31 + 98) % 1000);
        // hashCode() == Integer.MIN_VALUE
        assert_eq!(partition_for("polygenelubricants", 50), 0);
    }
}
