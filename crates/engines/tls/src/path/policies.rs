//! Certificate policies (RFC 5280, section 6.1).
//!
//! As in Java, any policy is acceptable, so a path fails only if a CA requires an explicit policy and none is valid
//! throughout. That needs only the last level of the RFC's policy tree, which is kept as a set.

use std::collections::BTreeSet;

use crate::ber::{self, Malformed, Reader};
use crate::certificate::{Certificate, quoted};

pub const POLICIES: &str = "2.5.29.32";
pub const MAPPINGS: &str = "2.5.29.33";
pub const CONSTRAINTS: &str = "2.5.29.36";
pub const INHIBIT_ANY: &str = "2.5.29.54";
const ANY_POLICY: &str = "2.5.29.32.0";

struct State {
    /// The policies with which the next certificate can continue the path. Once empty, it stays empty.
    expected: BTreeSet<String>,
    /// The number of further certificates until a policy is required.
    explicit_policy: u32,
    /// The number of further certificates that may map policies.
    policy_mapping: u32,
    /// The number of further certificates in which [`ANY_POLICY`] matches.
    any_policy: u32,
}

/// Checks a path that starts with the peer's certificate and excludes the trusted CA.
pub fn check(path: &[Certificate<'_>]) -> Result<(), String> {
    let mut state = State {
        expected: [ANY_POLICY.to_owned()].into(),
        explicit_policy: u32::MAX,
        policy_mapping: u32::MAX,
        any_policy: u32::MAX,
    };
    for (position, certificate) in path.iter().enumerate().rev() {
        let malformed = |_| format!("{} has a malformed policy extension", quoted(certificate.subject));
        state.step(certificate, position).map_err(malformed)?;
    }
    if state.explicit_policy == 0 && state.expected.is_empty() {
        let subject = quoted(path[0].subject);
        return Err(format!(
            "{subject} lacks a certificate policy that the policy constraints of its CA require"
        ));
    }
    Ok(())
}

impl State {
    fn step(&mut self, certificate: &Certificate<'_>, position: usize) -> Result<(), Malformed> {
        let is_key_change = position > 0 && certificate.is_self_issued();
        let mut valid = BTreeSet::from_iter(policies(certificate)?);
        let has_any = valid.remove(ANY_POLICY);
        valid.retain(|policy| self.expected.contains(policy) || self.expected.contains(ANY_POLICY));
        if has_any && (self.any_policy > 0 || is_key_change) {
            valid.append(&mut self.expected);
        }
        self.expected = valid;
        if let Some(mappings) = certificate.extension(MAPPINGS).filter(|_| position > 0) {
            self.map(mappings)?;
        }
        if !is_key_change {
            for count in [&mut self.explicit_policy, &mut self.policy_mapping, &mut self.any_policy] {
                *count = count.saturating_sub(1);
            }
        }
        if let Some(constraints) = certificate.extension(CONSTRAINTS) {
            let mut fields = Reader::of_sequence(constraints)?;
            for (tag, count) in [(0x80, &mut self.explicit_policy), (0x81, &mut self.policy_mapping)] {
                if let Some(limit) = fields.optional(tag)? {
                    *count = limit.number()?.min(*count);
                }
            }
            fields.finish()?;
        }
        if let Some(limit) = certificate.extension(INHIBIT_ANY) {
            self.any_policy = self.any_policy.min(Reader(limit).number()?);
        }
        Ok(())
    }

    /// Replaces the policies that a CA maps. If mapping is inhibited, they are only removed.
    fn map(&mut self, mappings: &[u8]) -> Result<(), Malformed> {
        let mut mappings = Reader::of_sequence(mappings)?.list(|list| {
            let mut pair = list.enter(ber::SEQUENCE)?;
            let (from, to) = (pair.oid()?, pair.oid()?);
            if from == ANY_POLICY || to == ANY_POLICY { Err(Malformed) } else { Ok((from, to)) }
        })?;
        mappings.retain(|(from, _)| self.expected.contains(from));
        for (from, _) in &mappings {
            self.expected.remove(from);
        }
        if self.policy_mapping > 0 {
            self.expected.extend(mappings.into_iter().map(|(_, to)| to));
        }
        Ok(())
    }
}

/// Returns the policies of a certificate. As in Java, a malformed list counts as none unless it is critical.
fn policies(certificate: &Certificate<'_>) -> Result<Vec<String>, Malformed> {
    let Some(extension) = certificate.extensions.iter().find(|it| it.oid == POLICIES) else {
        return Ok(Vec::new());
    };
    let policies =
        Reader::of_sequence(extension.value).and_then(|all| all.list(|it| it.enter(ber::SEQUENCE)?.oid()));
    if extension.is_critical { policies } else { Ok(policies.unwrap_or_default()) }
}
