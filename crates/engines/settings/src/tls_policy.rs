//! Applies Java's process-wide restrictions to the TLS settings of a listener or a client.
//!
//! A restriction on protocols or cipher suites narrows `ssl.cipher.suites`, because each suite belongs to one protocol.
//! Any other restriction is an error, unless it excludes only what Ottla never accepts.

use ottla_tls::{ClientTls, Side, TlsSettings};

use crate::java_security::FILE_PROPERTY;
use crate::spelling::{fold, nearest};
use crate::system_properties::SystemProperties;
use crate::unapplied::Unapplied;
use crate::value::{is_off, unquoted};

const TRUST_STORE: &str = "javax.net.ssl.trustStore";
/// The configs that take precedence over [`TRUST_STORE`].
const TRUST_CONFIGS: [&str; 4] =
    ["ssl.truststore.location", "ssl.truststore.certificates", "ssl.ca.location", "ssl.ca.pem"];

const DISABLED: &str = "jdk.tls.disabledAlgorithms";
const DISABLED_IN_CERTIFICATES: &str = "jdk.certpath.disabledAlgorithms";
const DISABLED_CURVES: &str = "jdk.disabled.namedCurves";
const NAMED_GROUPS: &str = "jdk.tls.namedGroups";
/// The properties that list the allowed protocols and cipher suites.
const OF_SERVERS: [&str; 2] = ["jdk.tls.server.protocols", "jdk.tls.server.cipherSuites"];
const OF_CLIENTS: [&str; 2] = ["jdk.tls.client.protocols", "jdk.tls.client.cipherSuites"];

/// The protections that are read only as `-D` options.
const OPTIONS: [&str; 3] = ["com.sun.net.ssl.checkRevocation", TRUST_STORE, FILE_PROPERTY];

/// The key exchange groups that are always offered. X25519MLKEM768 includes X25519.
const GROUPS: [&str; 3] = ["x25519", "secp256r1", "secp384r1"];

/// Java's names for the keys, hashes and signatures that cannot be turned off, [folded](fold), after the bits of the
/// smallest key that is accepted with them.
const ALWAYS_ACCEPTED: [(u32, &str); 3] = [
    (
        2048,
        "rsa rsassapss sha256withrsa sha384withrsa sha512withrsa rsapkcs1sha256 rsapkcs1sha384 rsapkcs1sha512 \
         rsapssrsaesha256 rsapssrsaesha384 rsapssrsaesha512",
    ),
    (
        256,
        "ec ecdsa secp256r1 secp384r1 secp521r1 sha256withecdsa sha384withecdsa sha512withecdsa \
         ecdsasecp256r1sha256 ecdsasecp384r1sha384 ecdsasecp521r1sha512",
    ),
    (255, "eddsa ed25519 xdh x25519 x25519mlkem768 sha256 sha384 sha512"),
];

impl SystemProperties {
    /// Parses the `ssl.*` configs that `lookup` returns, and applies the system and security properties to them.
    ///
    /// # Errors
    /// Returns a message for an invalid config, and for a restriction that cannot be applied.
    pub fn tls_settings(
        &self,
        side: Side,
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Result<TlsSettings, String> {
        // The operating system would trust more authorities than the JVM's trust store does.
        let is_unset = |config: &&str| lookup(config).is_none_or(|value| value.trim().is_empty());
        let uses_jvm_store = TRUST_CONFIGS.iter().all(is_unset) && self.get(TRUST_STORE).is_some();
        let of_jvm = |suffix: &str| self.get(&format!("{TRUST_STORE}{suffix}")).map(str::to_owned);
        let lookup = &|name: &str| match name {
            "ssl.truststore.location" if uses_jvm_store => of_jvm(""),
            "ssl.truststore.type" if uses_jvm_store => of_jvm("Type"),
            "ssl.truststore.password" if uses_jvm_store => of_jvm("Password").or_else(|| lookup(name)),
            _ => lookup(name),
        };
        let parsed =
            TlsSettings::parse(lookup).and_then(|it| it.with_system_properties(&|name| self.get(name)));
        let mut settings = parsed.map_err(|error| error.to_string())?;
        self.restrict(&mut settings, side, lookup).map_err(|error| error.to_string())?;
        Ok(settings)
    }

    /// Returns the TLS settings of an HTTPS client that has no `ssl.*` configs of its own. It trusts
    /// `javax.net.ssl.trustStore`, or else the system's roots.
    ///
    /// # Errors
    /// Returns a message if a restriction cannot be applied, or the trust store cannot be loaded.
    pub fn default_client_tls(&self) -> Result<ClientTls, String> {
        ClientTls::load(self.tls_settings(Side::Client, &|_| None)?).map_err(|error| error.to_string())
    }

    fn restrict(
        &self,
        settings: &mut TlsSettings,
        side: Side,
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Result<(), Unapplied> {
        self.security.unreadable.clone().map_or(Ok(()), Err)?;
        let [protocols, suites] = if side == Side::Server { OF_SERVERS } else { OF_CLIENTS };
        let known = [DISABLED, DISABLED_IN_CERTIFICATES, DISABLED_CURVES, NAMED_GROUPS, protocols, suites];
        // As in Java, the lists of allowed values are only defaults for the configs.
        let is_unset = |config| lookup(config).is_none_or(|value| value.trim().is_empty());
        for (name, setting) in self.settings() {
            let unsupported = |reason: &str| Err(Unapplied::unsupported(&setting.source, name, reason));
            let value = setting.text().map_or("true", |value| unquoted(value).unwrap_or(value));
            if let Some(reason) = missing_feature(name, value) {
                return unsupported(&reason);
            }
            let Some((right, _)) = nearest(name, known.into_iter().chain(OPTIONS)).filter(|_| !is_off(value))
            else {
                continue;
            };
            if right == TRUST_STORE && !TRUST_CONFIGS.into_iter().all(is_unset) {
                continue;
            }
            if setting.value.is_none() {
                return Err(Unapplied::computed(&setting.source, name));
            }
            if (name != right || OPTIONS.contains(&right)) && self.get(right).is_none() {
                let right = if OPTIONS.contains(&right) { format!("-D{right}") } else { right.to_owned() };
                return Err(Unapplied::misspelt(&setting.source, name, &right));
            }
            let is_allowed = |protocol: &str, suite: &str| match name {
                DISABLED => {
                    !entries(value).any(|entry| entry.eq_ignore_ascii_case(protocol) || is_part(entry, suite))
                }
                _ if name == protocols && is_unset("ssl.enabled.protocols") => {
                    entries(value).any(|it| it == protocol)
                }
                _ if name == suites && is_unset("ssl.cipher.suites") => entries(value).any(|it| it == suite),
                _ => true,
            };
            if !settings.retain_cipher_suites(&is_allowed) {
                return unsupported(
                    "it excludes all protocols or cipher suites that are supported and enabled",
                );
            }
        }
        Ok(())
    }
}

/// Returns why a property asks for more than Ottla checks.
fn missing_feature(name: &str, value: &str) -> Option<String> {
    let folded = fold(name);
    let reason = match name {
        "jdk.tls.allowLegacyMasterSecret" if value.eq_ignore_ascii_case("false") => {
            "the extended master secret cannot be required"
        }
        _ if is_off(value) => return None,
        DISABLED | DISABLED_IN_CERTIFICATES | DISABLED_CURVES => {
            let entry = entries(value).find(|entry| excludes_accepted(entry))?;
            return Some(format!(
                "the entry {entry:?} cannot be enforced; only protocols and cipher suites can be disabled"
            ));
        }
        NAMED_GROUPS => {
            let group =
                GROUPS.iter().find(|group| !entries(value).any(|entry| entry.eq_ignore_ascii_case(group)))?;
            return Some(format!("the group {group} cannot be disabled"));
        }
        "jdk.tls.server.SignatureSchemes" | "jdk.tls.client.SignatureSchemes" => {
            "signature schemes cannot be restricted"
        }
        "com.redhat.fips" | "org.bouncycastle.fips.approved_only" | "semeru.fips" => "there is no FIPS mode",
        _ if name.starts_with("security.provider.") && fold(value).contains("fips") => {
            "there is no FIPS mode"
        }
        _ if ["ocspenable", "ocspenabled", "enableocsp", "serverenablestatusrequestextension"]
            .iter()
            .any(|end| folded.ends_with(end)) =>
        {
            "OCSP is not supported; revocation is checked with CRLs"
        }
        _ => return None,
    };
    Some(reason.to_owned())
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// Returns whether an entry such as `RSA keySize < 3072` excludes a key or a signature that Ottla accepts.
fn excludes_accepted(entry: &str) -> bool {
    let (algorithm, constraints) = entry.split_once(char::is_whitespace).unwrap_or((entry, ""));
    let algorithm = fold(algorithm);
    let accepted = ALWAYS_ACCEPTED.iter().find(|(_, names)| names.split(' ').any(|name| name == algorithm));
    let Some(&(bits_min, _)) = accepted else { return algorithm == "aes" && !constraints.is_empty() };
    let never_holds = |constraint: &str| match constraint.split_whitespace().collect::<Vec<_>>()[..] {
        ["keySize", "<", bits] => bits.parse().is_ok_and(|bits: u32| bits <= bits_min),
        ["keySize", "<=" | "==", bits] => bits.parse().is_ok_and(|bits: u32| bits < bits_min),
        ["usage", "SignedJAR"] => true,
        _ => false,
    };
    !constraints.split('&').any(never_holds)
}

/// Returns whether an entry names a cipher suite, a part of it such as `AES_128_GCM`, or a pattern with `*`.
fn is_part(entry: &str, suite: &str) -> bool {
    let entry = entry.to_ascii_uppercase().replace('-', "_").replace("AES/GCM/NOPADDING", "GCM");
    let (pattern, suite) = (format!("_{entry}_"), format!("_{suite}_"));
    pattern.split('*').try_fold(suite.as_str(), |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a server's settings under `options` and a file of security properties.
    fn restricted(options: &str, security: &str) -> Result<TlsSettings, String> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("first"), "include second").unwrap();
        std::fs::write(dir.path().join("second"), security).unwrap();
        let options = format!("{options} -D{FILE_PROPERTY}==file:{}/first", dir.path().display());
        SystemProperties::parse(&options).tls_settings(Side::Server, &|_| None)
    }

    fn configured(config: &str, value: &str) -> Result<TlsSettings, String> {
        SystemProperties::default()
            .tls_settings(Side::Server, &|name| (name == config).then(|| value.to_owned()))
    }

    #[test]
    fn restrictions_that_ottla_meets_anyway_change_nothing() {
        let security = "ocsp.enable=false\nnetworkaddress.cache.ttl=30\n\
            jdk.certpath.disabledAlgorithms=MD5, SHA1 jdkCA & usage TLSServer, RSA keySize < 2048, EC keySize < 224\n\
            jdk.tls.disabledAlgorithms=SSLv3, TLSv1, TLSv1.1, DES, DSA, DHE_RSA, anon, NULL, ECDH, TLS_RSA_*";
        let options = "-Djdk.tls.client.protocols=TLSv1.2 -Djdk.tls.ephemeralDHKeySize=2048";
        assert_eq!(restricted(options, security), configured("", ""));
    }

    #[test]
    fn trust_store_of_the_jvm_is_the_default() {
        assert_eq!(
            restricted("-Djavax.net.ssl.trustStore=ca.jks", ""),
            configured("ssl.truststore.location", "ca.jks")
        );
    }

    #[test]
    fn disabled_protocols_and_suites_narrow_the_settings() {
        let only_new = configured("ssl.enabled.protocols", "TLSv1.3");
        assert_eq!(restricted("", "jdk.tls.disabledAlgorithms=SSLv3, \\\n TLSv1.2"), only_new);
        assert_eq!(restricted("-Djdk.tls.server.protocols=\"TLSv1.3\"", ""), only_new);
        let one = configured("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384");
        assert_eq!(
            restricted("", "jdk.tls.disabledAlgorithms=TLS_ECDHE_*, AES_128_GCM, ChaCha20-Poly1305"),
            one
        );
        assert_eq!(restricted("-Djdk.tls.server.cipherSuites=TLS_AES_256_GCM_SHA384", ""), one);
    }

    #[test]
    fn restriction_that_cannot_be_applied_is_named_with_its_source() {
        for (options, security, expected) in [
            ("-Docsp.enable=true", "", "KAFKA_OPTS: ocsp.enable: OCSP"),
            ("-Dcom.sun.security.enableOCSP=TRUE", "", "enableOCSP: OCSP"),
            ("", "\nocsp.enable = true", "second, line 2 (-Djava.security.properties): ocsp.enable: OCSP"),
            ("", "jdk.certpath.disabledAlgorithms=MD5, RSA keySize < 3072", "\"RSA keySize < 3072\""),
            ("", "jdk.tls.disabledAlgorithms=TLSv1.2, TLSv1.3", "excludes all"),
            ("", "com.sun.net.ssl.checkRevocation=true", "write -Dcom.sun.net.ssl.checkRevocation"),
            ("", "include first", "more than 16 files"),
            ("-Djavax.net.ssl.truststore=ca.jks", "", "write -Djavax.net.ssl.trustStore"),
            ("-Djdk.tls.namedGroups=secp384r1", "", "x25519 cannot be disabled"),
        ] {
            let error = restricted(options, security).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
