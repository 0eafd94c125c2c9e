//! The size of a volume, in the notation of Kubernetes.

use std::fmt;
use std::str::FromStr;

/// A size such as `10Gi`, `1.5T` or `1e9`.
#[derive(Clone, Debug)]
pub struct Quantity {
    text: String,
    pub(crate) bytes: u64,
}

impl FromStr for Quantity {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let suffix = &text[number.len()..];
        let power =
            |suffixes: &[&str]| suffixes.iter().zip(0..).find(|(it, _)| **it == suffix).map(|(_, at)| at);
        let binary = power(&["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"]).map(|power| 1024_f64.powi(power));
        // The server writes 1.1Gi in thousandths of a byte.
        let decimal = power(&["m", "", "k", "M", "G", "T", "P", "E"]).map(|power| 1000_f64.powi(power - 1));
        match number.parse::<f64>().ok().zip(binary.or(decimal)).map(|(number, unit)| number * unit) {
            Some(bytes) if bytes >= 1.0 => Ok(Self { text: text.to_owned(), bytes: bytes.round() as u64 }),
            _ => Err(format!("{text:?} is not a size such as 10Gi")),
        }
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_compared_by_value_in_every_notation() {
        let bytes = |text: &str| text.parse::<Quantity>().map(|it| it.bytes).ok();
        assert_eq!([bytes("10Gi"), bytes("10G")], [Some(10 << 30), Some(10_000_000_000)]);
        for (one, other) in [("1.5Gi", "1536Mi"), ("1e9", "1G"), ("1.1Gi", "1181116006400m"), ("2k", "2000")]
        {
            assert_eq!(bytes(one).unwrap(), bytes(other).unwrap(), "{one}");
        }
        for invalid in ["", "Gi", "10GB", "10gi", "-1Gi", "0", "10 Gi", "inf"] {
            assert_eq!(bytes(invalid), None, "{invalid}");
        }
    }
}
