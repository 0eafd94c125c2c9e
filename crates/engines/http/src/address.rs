//! The address of an HTTP listener, as users write it.

use std::str::FromStr;

use ottla_model::Address;

/// Where to listen: `HOST:PORT`, `http://HOST:PORT` or `https://HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpAddress {
    pub is_https: bool,
    /// Empty for every address of the machine.
    pub host: String,
    /// 0 for any free port.
    pub port: u16,
}

/// The text is not an [`HttpAddress`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected HOST:PORT or https://HOST:PORT, such as 127.0.0.1:9404")]
pub struct InvalidAddress;

impl FromStr for HttpAddress {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let address = Address::parse(text.strip_suffix('/').unwrap_or(text)).ok_or(InvalidAddress)?;
        let is_https = match address.listener.to_ascii_lowercase().as_str() {
            "" | "http" => false,
            "https" => true,
            _ => return Err(InvalidAddress),
        };
        Ok(Self { is_https, host: address.host.to_owned(), port: address.port })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheme_is_optional_and_must_be_http_or_https() {
        for (text, is_https, host, port) in [
            ("127.0.0.1:9404", false, "127.0.0.1", 9404),
            (":0", false, "", 0),
            ("http://localhost:80/", false, "localhost", 80),
            ("HTTPS://[::1]:443", true, "::1", 443),
        ] {
            assert_eq!(text.parse(), Ok(HttpAddress { is_https, host: host.into(), port }), "{text}");
        }
        for text in ["9404", "localhost", "SSL://a:1", "a:1/metrics", "a:65536", "a:1,b:2"] {
            assert_eq!(text.parse::<HttpAddress>(), Err(InvalidAddress), "{text}");
        }
    }
}
