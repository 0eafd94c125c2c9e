//! Compatibility levels and modes.

use super::error::{Code, StoreError};

/// The parameter `force`, which skips the check for existing subjects or for compatibility.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Force {
    /// The check applies.
    #[default]
    No,
    /// It is skipped.
    Yes,
}

/// A compatibility level. The transitive ones compare with every version that is not deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants differ only as the type's documentation says")]
pub enum Level {
    None,
    /// The new schema reads what the latest one has written.
    #[default]
    Backward,
    BackwardTransitive,
    /// The latest schema reads what the new one writes.
    Forward,
    ForwardTransitive,
    /// Both.
    Full,
    FullTransitive,
}

impl Level {
    /// Every level with its name.
    pub const ALL: [(Self, &str); 7] = [
        (Self::None, "NONE"),
        (Self::Backward, "BACKWARD"),
        (Self::BackwardTransitive, "BACKWARD_TRANSITIVE"),
        (Self::Forward, "FORWARD"),
        (Self::ForwardTransitive, "FORWARD_TRANSITIVE"),
        (Self::Full, "FULL"),
        (Self::FullTransitive, "FULL_TRANSITIVE"),
    ];

    /// Parses a name in any case.
    pub fn parse(name: &str) -> Result<Self, StoreError> {
        let found = Self::ALL.iter().find(|(_, known)| known.eq_ignore_ascii_case(name));
        found.map(|(level, _)| *level).ok_or_else(|| {
            let names = Self::ALL.map(|(_, name)| name).join(", ");
            StoreError::new(
                Code::InvalidLevel,
                format!("Invalid compatibility level. Valid values are {names}"),
            )
        })
    }

    /// Returns the name.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    pub(super) fn is_backward(self) -> bool {
        !matches!(self, Self::None | Self::Forward | Self::ForwardTransitive)
    }

    pub(super) fn is_forward(self) -> bool {
        !matches!(self, Self::None | Self::Backward | Self::BackwardTransitive)
    }

    pub(super) fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

/// The changes that a subject accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// All.
    #[default]
    ReadWrite,
    /// None.
    ReadOnly,
    /// None. On a context or the whole registry, it overrides the modes of the subjects.
    ReadOnlyOverride,
    /// The caller gives each schema its id and version, and compatibility is not checked.
    Import,
}

impl Mode {
    const ALL: [(Self, &str); 4] = [
        (Self::ReadWrite, "READWRITE"),
        (Self::ReadOnly, "READONLY"),
        (Self::ReadOnlyOverride, "READONLY_OVERRIDE"),
        (Self::Import, "IMPORT"),
    ];

    /// Parses a name in any case.
    pub fn parse(name: &str) -> Result<Self, StoreError> {
        let found = Self::ALL.iter().find(|(_, known)| known.eq_ignore_ascii_case(name));
        found.map(|(mode, _)| *mode).ok_or_else(|| {
            let names = Self::ALL.map(|(_, name)| name).join(", ");
            StoreError::new(Code::InvalidMode, format!("Invalid mode. Valid values are {names}"))
        })
    }

    /// Returns the name.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}
