//! The rules that turn a certificate's subject or a Kerberos principal into a user name.

mod kerberos;
mod pattern;
mod ssl;

pub use kerberos::KerberosNameMapper;
pub use pattern::JavaPattern;
pub use ssl::SslPrincipalMapper;

/// An invalid rule, or a name that the rules do not map.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RuleError(String);

/// The `L` or `U` at the end of a rule.
#[derive(Clone, Copy, Debug)]
enum Case {
    Keep,
    Lower,
    Upper,
}

impl Case {
    fn parse(flag: &str) -> Option<Self> {
        match flag {
            "" => Some(Self::Keep),
            "L" => Some(Self::Lower),
            "U" => Some(Self::Upper),
            _ => None,
        }
    }

    fn apply(self, name: String) -> String {
        match self {
            Self::Keep => name,
            Self::Lower => name.to_lowercase(),
            Self::Upper => name.to_uppercase(),
        }
    }
}
