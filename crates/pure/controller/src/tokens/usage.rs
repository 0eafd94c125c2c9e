//! The limits on delegation tokens. Any user may create tokens, and every node keeps them in memory.
//!
//! The limits apply only to a new token. Stored tokens always load, and can be renewed.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::DelegationToken;

/// The most tokens of a cluster.
pub const TOKENS_MAX: usize = 100_000;
/// The most bytes that the tokens of a cluster are charged.
pub const TOKEN_BYTES_MAX: usize = 32 << 20;
/// The most tokens of one requester.
pub const REQUESTER_TOKENS_MAX: usize = 5_000;
/// The most bytes that the tokens of one requester are charged.
pub const REQUESTER_TOKEN_BYTES_MAX: usize = 2 << 20;
/// The last quarter of [`TOKEN_BYTES_MAX`] is reserved for requesters that stay within this many bytes.
const SMALL_REQUESTER_BYTES_MAX: usize = 16 << 10;
/// The charge for a token, and for each of its principals besides the name.
const TOKEN_BYTES: usize = 256;
const PRINCIPAL_BYTES: usize = 32;

/// Returns the bytes that a stored token is charged.
pub fn token_bytes(token: &DelegationToken) -> usize {
    charge([&token.owner, &token.requester].into_iter().chain(&token.renewers).map(|name| name.len()))
}

/// Returns the bytes that a token is charged, from the lengths of its principals.
pub(super) fn charge(principals: impl Iterator<Item = usize>) -> usize {
    TOKEN_BYTES + principals.map(|len| PRINCIPAL_BYTES + len).sum::<usize>()
}

/// The tokens that count against the limits.
#[derive(Default)]
pub(super) struct TokenUsage {
    by_requester: BTreeMap<Arc<str>, Used>,
    /// Counts each requester only up to its limits, so that one whose stored tokens exceed them blocks no other.
    total: Used,
}

#[derive(Clone, Copy, Default)]
struct Used {
    tokens: usize,
    bytes: usize,
}

impl TokenUsage {
    /// Returns whether `requester` may create a token with this charge.
    pub fn has_room(&self, requester: &str, bytes: usize) -> bool {
        let own = self.by_requester.get(requester).copied().unwrap_or_default();
        let reserved = if own.bytes + bytes <= SMALL_REQUESTER_BYTES_MAX { 0 } else { TOKEN_BYTES_MAX / 4 };
        own.tokens < REQUESTER_TOKENS_MAX
            && own.bytes + bytes <= REQUESTER_TOKEN_BYTES_MAX
            && self.total.tokens < TOKENS_MAX
            && self.total.bytes + bytes + reserved <= TOKEN_BYTES_MAX
    }

    pub fn add(&mut self, token: &DelegationToken) {
        self.change(token, |used, amount| used + amount);
    }

    pub fn remove(&mut self, token: &DelegationToken) {
        self.change(token, |used, amount| used - amount);
    }

    fn change(&mut self, token: &DelegationToken, apply: fn(usize, usize) -> usize) {
        let old = self.by_requester.remove(&token.requester).unwrap_or_default();
        let new = Used { tokens: apply(old.tokens, 1), bytes: apply(old.bytes, token_bytes(token)) };
        let Used { tokens, bytes } = &mut self.total;
        *tokens = *tokens - old.tokens.min(REQUESTER_TOKENS_MAX) + new.tokens.min(REQUESTER_TOKENS_MAX);
        *bytes = *bytes - old.bytes.min(REQUESTER_TOKEN_BYTES_MAX) + new.bytes.min(REQUESTER_TOKEN_BYTES_MAX);
        if new.tokens > 0 {
            self.by_requester.insert(Arc::clone(&token.requester), new);
        }
    }
}
