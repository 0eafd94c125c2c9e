use ottla_commit_log::ReadError;
use ottla_model::{ErrorCode, Offset};
use ottla_server::internals::read_error_code;

#[test]
fn possibly_deposed_leader_returns_not_leader_for_offset_past_log_end() {
    let read = |offset| ReadError::OffsetOutOfRange {
        offset: Offset(offset),
        log_start: Offset(10),
        log_end: Offset(20),
    };
    assert_eq!(read_error_code(&read(21), || true), ErrorCode::OffsetOutOfRange);
    assert_eq!(read_error_code(&read(21), || false), ErrorCode::NotLeaderOrFollower);
    // An offset below the log start offset is out of range on every replica.
    assert_eq!(read_error_code(&read(9), || false), ErrorCode::OffsetOutOfRange);
}
