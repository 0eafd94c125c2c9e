//! Kafka's grammar for network addresses: `[LISTENER://]host:port`.

/// A parsed address of a bootstrap server, a listener or a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Address<'a> {
    /// The listener or protocol name before `://`, as written. Empty if there is none.
    pub listener: &'a str,
    /// The host, without the brackets of an IPv6 address. May be empty.
    pub host: &'a str,
    pub port: u16,
}

impl<'a> Address<'a> {
    /// Parses an address. Brackets around the host are optional, and a host consists of ASCII letters, digits and
    /// `-%._:`. Whitespace is not allowed anywhere.
    ///
    /// ```
    /// use ottla_model::Address;
    ///
    /// let address = Address::parse("PLAINTEXT://[::1]:9092").unwrap();
    /// assert_eq!((address.listener, address.host, address.port), ("PLAINTEXT", "::1", 9092));
    /// assert_eq!(Address::parse("${HOST}:9092"), None);
    /// ```
    pub fn parse(text: &'a str) -> Option<Self> {
        let (listener, rest) = text.split_once("://").unwrap_or(("", text));
        let (host, port) = rest.rsplit_once(':')?;
        let host = host.strip_prefix('[').unwrap_or(host);
        let host = host.strip_suffix(']').unwrap_or(host);
        let is_name = |c: char| c.is_ascii_alphanumeric() || "-%._".contains(c);
        let is_valid = listener.chars().all(is_name)
            && host.chars().all(|c| is_name(c) || c == ':')
            && port.chars().all(|c| c.is_ascii_digit());
        is_valid.then_some(Self { listener, host, port: port.parse().ok()? })
    }

    /// Returns the host to connect to. An empty host means this machine, as in Java.
    pub fn host_or_localhost(&self) -> &'a str {
        if self.host.is_empty() { "localhost" } else { self.host }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_brackets_and_host_are_optional() {
        for (text, listener, host, port) in [
            ("kafka-0.kafka_a:9092", "", "kafka-0.kafka_a", 9092),
            ("SASL_SSL://10.0.0.1:65535", "SASL_SSL", "10.0.0.1", 65535),
            ("://a:0", "", "a", 0),
            (":9092", "", "", 9092),
            ("in-side://:09092", "in-side", "", 9092),
            ("[::1]:1", "", "::1", 1),
            ("A://::1:1", "A", "::1", 1),
            ("A://:::1", "A", "::", 1),
            ("[fe80::1%eth0]:1", "", "fe80::1%eth0", 1),
            ("[a:1", "", "a", 1),
        ] {
            assert_eq!(Address::parse(text), Some(Address { listener, host, port }), "{text}");
        }
        assert_eq!(Address::parse(":1").unwrap().host_or_localhost(), "localhost");
    }

    #[test]
    fn other_characters_and_invalid_ports_are_rejected() {
        let ports = ["", "a", "a:", "A://a", "a:65536", "a:+1", "a:-1", "a:1/", "a:1 ", "[::1]"];
        let names =
            ["A://${HOST}:1", "A:// a:1", "A B://a:1", "\"a:1", "[[a]]:1", "A://B://a:1", "ü:1", "u@a:1"];
        for text in ports.into_iter().chain(names) {
            assert_eq!(Address::parse(text), None, "{text}");
        }
    }
}
