//! Host names (RFC 1123, and RFC 5891 for labels in Punycode) and mail addresses (RFC 5321).

use core::net::{Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use ottla_budget::{Budget, OverBudget};
use ottla_patterns::{Dialect, Pattern};

/// What RFC 5892 forbids in a decoded label. Any non-spacing mark counts as a virama.
const FORBIDDEN: [&str; 9] = [
    r"^\p{M}",
    r"[^\p{L}\p{Mn}\p{Mc}\p{Nd}\u00b7\u0375\u05f3\u05f4\u06fd\u06fe\u0f0b\u200c\u200d\u3007\u30fb-]",
    r"[\u0640\u07fa\u302e\u302f\u3031-\u3035\u303b]",
    r"(?:^|\P{Mn})\u200d",
    r"(?:^|[^l])\u00b7|\u00b7(?!l)",
    r"\u0375(?![\u0370-\u03ff])",
    r"(?:^|[^\u0590-\u05ff])[\u05f3\u05f4]",
    r"^(?!.*[\u3040-\u30fa\u30fc-\u30ff\u4e00-\u9fff]).*\u30fb",
    r"^(?=.*[\u0660-\u0669]).*[\u06f0-\u06f9]",
];

static FORBIDDEN_PATTERN: LazyLock<Pattern> = LazyLock::new(|| {
    Pattern::new(&FORBIDDEN.join("|"), Dialect::Ecma).expect("invariant: the pattern is valid")
});

/// Checks a host name.
pub fn is_hostname(text: &str, budget: &Budget) -> Result<bool, OverBudget> {
    if text.len() > 253 {
        return Ok(false);
    }
    for label in text.split('.') {
        let is_plain = (1..=63).contains(&label.len())
            && label.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-');
        if !is_plain || (label.get(2..4) == Some("--") && !is_encoded_label(label, budget)?) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn is_encoded_label(label: &str, budget: &Budget) -> Result<bool, OverBudget> {
    budget.spend(10 + 2 * label.len() as u64)?;
    match label.strip_prefix("xn--").and_then(decode_punycode) {
        Some(decoded) => FORBIDDEN_PATTERN.is_found_in(&decoded, budget).map(|is_forbidden| !is_forbidden),
        None => Ok(false),
    }
}

/// Decodes letters, digits and hyphens as in RFC 3492, section 6.2, whose constants these are.
fn decode_punycode(text: &str) -> Option<String> {
    let (basic, encoded) = text.rsplit_once('-').filter(|it| !it.0.is_empty()).unwrap_or(("", text));
    let mut decoded: Vec<_> = basic.chars().collect();
    let (mut digits, mut code, mut position, mut bias, mut damping) =
        (encoded.chars(), 128_u32, 0_u32, 72, 700);
    while !digits.as_str().is_empty() {
        let (mut delta, mut weight) = (0_u32, 1_u32);
        for level in (36_u32..).step_by(36) {
            // The letters come before the digits.
            let digit = (digits.next()?.to_digit(36)? + 26) % 36;
            delta = delta.checked_add(digit.checked_mul(weight)?)?;
            let threshold = level.saturating_sub(bias).clamp(1, 26);
            if digit < threshold {
                break;
            }
            weight = weight.checked_mul(36 - threshold)?;
        }
        let length = decoded.len() as u32 + 1;
        position = position.checked_add(delta)?;
        code = code.checked_add(position / length)?;
        position %= length;
        decoded.insert(position as usize, char::from_u32(code)?);
        position += 1;
        delta /= std::mem::replace(&mut damping, 2);
        (delta, bias) = (delta + delta / length, 0);
        while delta > 455 {
            (delta, bias) = (delta / 35, bias + 36);
        }
        bias += 36 * delta / (delta + 38);
    }
    Some(decoded.into_iter().collect())
}

/// Checks a mailbox.
pub fn is_email(text: &str, budget: &Budget) -> Result<bool, OverBudget> {
    let Some((_, domain)) = text.rsplit_once('@').filter(|it| is_local_part(it.0)) else { return Ok(false) };
    let Some(literal) = domain.strip_prefix('[').and_then(|it| it.strip_suffix(']')) else {
        return is_hostname(domain, budget);
    };
    Ok(match literal.split_once(':') {
        Some((tag, address)) => tag.eq_ignore_ascii_case("IPv6") && address.parse::<Ipv6Addr>().is_ok(),
        None => literal.parse::<Ipv4Addr>().is_ok(),
    })
}

fn is_local_part(text: &str) -> bool {
    if text.len() > 64 {
        return false;
    }
    let Some(quoted) = text.strip_prefix('"').and_then(|it| it.strip_suffix('"')) else {
        let in_atom = |it: u8| it.is_ascii_alphanumeric() || b"!#$%&'*+-/=?^_`{|}~".contains(&it);
        return text.split('.').all(|atom| !atom.is_empty() && atom.bytes().all(in_atom));
    };
    let mut bytes = quoted.bytes();
    while let Some(byte) = bytes.next() {
        let meant = if byte == b'\\' { bytes.next() } else { Some(byte).filter(|it| *it != b'"') };
        if !matches!(meant, Some(b' '..=b'~' | b'\t')) {
            return false;
        }
    }
    true
}
