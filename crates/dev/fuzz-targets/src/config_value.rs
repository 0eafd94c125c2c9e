//! Parses the first line of arbitrary text as an address, as principal mapping rules, and as the value of every config.
//! The rest is a name for the rules. No host is resolved.
//!
//! An address must survive a round trip, and a value that DescribeConfigs returns must be accepted again. A quoted
//! pattern must match exactly its text, and a further rule must not change an earlier rule's result.

use ottla_auth::{JavaPattern, KerberosNameMapper, SslPrincipalMapper};
use ottla_metadata::configs;
use ottla_model::Address;

pub fn check(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (value, name) = text.split_once('\n').unwrap_or((&text, ""));
    if let Some(address @ Address { listener, host, port, .. }) = Address::parse(value) {
        assert_eq!(Address::parse(&format!("{listener}://[{host}]:{port}")), Some(address));
    }
    let others = configs::all_topic().chain(configs::all_group()).chain(configs::all_client_metrics());
    for config in configs::all_broker().chain(others) {
        if let Ok(described) = config.parse(value).map(|it| it.to_string()) {
            assert_eq!(config.parse(&described).map(|it| it.to_string()), Ok(described), "{}", config.name);
        }
    }

    check_rules(value, |rules| SslPrincipalMapper::parse(rules).ok()?.map(name).ok());
    check_rules(value, |rules| KerberosNameMapper::parse(rules).ok()?.map(name, "EXAMPLE.COM").ok());
    if !name.contains(r"\E") {
        let pattern = JavaPattern::new(&format!(r"\Q{name}\E")).expect("a quoted pattern compiles");
        assert_eq!([name, value].map(|it| pattern.matches(it).ok()), [Some(true), Some(name == value)]);
    }
}

fn check_rules(rules: &str, map: impl Fn(&str) -> Option<String>) {
    if let Some(user) = map(rules) {
        assert_eq!(map(&format!("{rules},DEFAULT")), Some(user));
    }
}
