//! The limit on the size of a member's subscription, for consumer and share groups.

use ottla_model::ErrorCode;
use ottla_protocol::Str;

use crate::group::error::GroupError;

/// The most bytes of topic names in one heartbeat. The coordinator copies them several times under its lock.
const NAME_BYTES_MAX: usize = 4 << 20;

/// Checks the subscribed topic names of a heartbeat, before the coordinator lookup.
///
/// Errors: `GROUP_MAX_SIZE_REACHED`.
pub(crate) fn check_subscription_size(names: Option<&[Str]>) -> Result<(), GroupError> {
    let bytes: usize = names.into_iter().flatten().map(|name| name.len()).sum();
    if bytes <= NAME_BYTES_MAX {
        return Ok(());
    }
    let message =
        format!("The subscribed topic names have {bytes} bytes, but at most {NAME_BYTES_MAX} are allowed.");
    Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::api::share_group_heartbeat::ShareGroupHeartbeatRequest;

    use super::*;
    use crate::group::validate_share_heartbeat;

    #[test]
    fn heartbeat_is_rejected_when_its_topic_names_exceed_the_limit() {
        let validate = |count| {
            let request = ShareGroupHeartbeatRequest {
                group_id: "g".into(),
                member_id: "m".into(),
                subscribed_topic_names: Some(vec!["t".repeat(1024).into(); count]),
                ..Default::default()
            };
            validate_share_heartbeat(&request).map_err(|error| error.code)
        };
        assert_eq!([validate(4096), validate(4097)], [Ok(()), Err(ErrorCode::GroupMaxSizeReached)]);
    }
}
