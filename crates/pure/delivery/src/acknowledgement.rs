//! The acknowledgements of one request for one partition, and the checks that need no state.

use std::ops::Range;

use ottla_model::{ErrorCode, Offset};

/// Valid acknowledgements: ascending ranges that do not overlap, each with one type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acknowledgements(pub(crate) Vec<(Range<Offset>, AcknowledgeType)>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AcknowledgeType {
    /// The offset has no record for the application: it is a transaction marker, or was removed by compaction.
    Gap,
    Accept,
    Release,
    Reject,
    Renew,
}

/// The `IsRenewAck` flag of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewals {
    Declared,
    Undeclared,
}

/// Why the acknowledgements for a partition have failed. None of them has taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcknowledgeError {
    pub code: ErrorCode,
    /// Apache Kafka's message, where it sends one.
    pub message: Option<&'static str>,
}

impl From<ErrorCode> for AcknowledgeError {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

impl Acknowledgements {
    /// Converts the batches of a request. Each has a first and a last offset, and one type for all or one per offset.
    ///
    /// Errors: INVALID_REQUEST, and as in Kafka INVALID_RECORD_STATE if a batch begins with the previous one's last
    /// offset.
    pub fn parse<'a>(
        batches: impl IntoIterator<Item = (i64, i64, &'a [i8])>,
        renewals: Renewals,
    ) -> Result<Self, AcknowledgeError> {
        let (mut ranges, mut next) = (Vec::new(), Offset::NONE);
        for (first, last, types) in batches {
            if !ranges.is_empty() && first == next.0 - 1 && first <= last {
                return Err(ErrorCode::InvalidRecordState.into());
            }
            let is_ordered = next.0 <= first && first <= last && last < i64::MAX;
            if !is_ordered || (types.len() != 1 && types.len() as u64 != last.abs_diff(first) + 1) {
                return Err(ErrorCode::InvalidRequest.into());
            }
            next = Offset(first);
            for same in types.chunk_by(|a, b| a == b) {
                let kind = match same[0] {
                    0 => AcknowledgeType::Gap,
                    1 => AcknowledgeType::Accept,
                    2 => AcknowledgeType::Release,
                    3 => AcknowledgeType::Reject,
                    4 if renewals == Renewals::Declared => AcknowledgeType::Renew,
                    _ => return Err(ErrorCode::InvalidRequest.into()),
                };
                let end = if types.len() == 1 { Offset(last + 1) } else { next + same.len() as i64 };
                ranges.push((next..end, kind));
                next = end;
            }
        }
        Ok(Self(ranges))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
