//! The rules for the path of a znode.

/// The reason why a path is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error("a znode path must start with /")]
    Relative,
    #[error("a znode path must not end with / or contain //")]
    EmptyName,
    #[error("a znode must not be named . or ..")]
    Dots,
    #[error("a znode path must not contain the character U+{:04X}", u32::from(*.0))]
    Character(char),
}

/// Checks that ZooKeeper allows a znode at `path`.
pub fn validate_path(path: &str) -> Result<(), PathError> {
    let names = path.strip_prefix('/').ok_or(PathError::Relative)?;
    if names.is_empty() {
        return Ok(());
    }
    for name in names.as_bytes().split(|&byte| byte == b'/') {
        match name {
            b"" => return Err(PathError::EmptyName),
            b"." | b".." => return Err(PathError::Dots),
            _ => {}
        }
    }
    // ZooKeeper rejects UTF-16 surrogates, and with them every character above U+FFFF.
    let is_invalid = |c: &char| matches!(c, '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    names.chars().find(is_invalid).map_or(Ok(()), |c| Err(PathError::Character(c)))
}
