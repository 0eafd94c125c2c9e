//! Chooses API versions from a peer's ApiVersions response.

use ottla_protocol::api::api_versions::ApiVersion;
use ottla_protocol::{RequestKey, Versions};

/// Returns the versions of `key` listed in an ApiVersions response. The range is empty if `key` is not listed.
pub fn range_of(keys: &[ApiVersion], key: impl Into<RequestKey>) -> Versions {
    let number = key.into().number();
    keys.iter()
        .find(|row| row.api_key == number)
        .map_or(Versions::NONE, |row| Versions::new(row.min_version, row.max_version))
}

/// Returns the highest version in `ours` that an ApiVersions response lists for `key`.
pub fn common_version(keys: &[ApiVersion], key: impl Into<RequestKey>, ours: Versions) -> Option<i16> {
    let common = range_of(keys, key).intersect(ours);
    (!common.is_empty()).then_some(common.max)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ApiKey;

    use super::*;

    #[test]
    fn common_version_is_the_highest_in_both_ranges() {
        let keys = [ApiVersion { api_key: ApiKey::Fetch as i16, min_version: 4, max_version: 12 }];
        let fetch = |min, max| common_version(&keys, ApiKey::Fetch, Versions::new(min, max));
        assert_eq!([fetch(0, 17), fetch(0, 4), fetch(0, 3), fetch(13, 17)], [Some(12), Some(4), None, None]);
        assert_eq!(common_version(&keys, ApiKey::Vote, Versions::ALL), None);
    }
}
