//! Digests of the parts of a file by which a registry finds it.

use ottla_budget::{Budget, OverBudget};
use sha2::{Digest, Sha256};

use super::ast::{File, Message, Role};
use super::memory::Buffer;

/// The bytes that are hashed in one step.
const BYTES_PER_STEP: usize = 4;

/// Returns a digest of the package, and of the top-level messages with the names of their fields.
pub fn sketch(file: &File, budget: &Budget) -> Result<[u8; 32], OverBudget> {
    let mut digest = Sha256::new();
    let mut add = |separator: &str, name: &str| {
        budget.spend((2 + name.len() / BYTES_PER_STEP) as u64)?;
        digest.update(separator);
        digest.update(name);
        Ok(())
    };
    add("", &file.package)?;
    for message in &file.messages {
        let mut fields = Buffer::collect(message.fields.iter().map(|it| it.name.as_str()), budget)?;
        fields.sort_by_key(fields.iter().map(|it| it.len()).sum(), |it| *it)?;
        add(" ", &message.name)?;
        fields.iter().try_for_each(|name| add(",", name))?;
    }
    Ok(digest.finalize().into())
}

/// Returns a digest of the indexes of all nested messages, unless the text hides entries.
pub fn numbering(file: &File) -> Option<[u8; 32]> {
    let mut digest = Sha256::new();
    add_indexes(&file.messages, &mut digest).map(|()| digest.finalize().into())
}

fn add_indexes(messages: &[Message], digest: &mut Sha256) -> Option<()> {
    for (index, message) in (0u32..).zip(messages).filter(|it| it.1.role != Role::MapEntry) {
        if message.hides_entries() {
            return None;
        }
        digest.update(index.to_be_bytes());
        add_indexes(&message.messages, digest)?;
    }
    Some(())
}
