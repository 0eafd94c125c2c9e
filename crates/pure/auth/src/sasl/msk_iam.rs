//! The token of Amazon MSK's IAM login: a URL that is presigned with Signature Version 4, in base64url.
//!
//! A token names no cluster and no host. Any server that receives one can log in with it until it expires.

use aws_lc_rs::{digest, hmac};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_model::Millis;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::Secret;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SERVICE: &str = "kafka-cluster";
const VALID_SECONDS: u32 = 900;
const USER_AGENT: &str = concat!("ottla/", env!("CARGO_PKG_VERSION"));

/// The keys of an AWS identity.
#[derive(Clone, Debug)]
pub struct AwsKeys {
    pub access_key_id: Secret,
    pub secret_access_key: Secret,
    /// Only temporary keys have one.
    pub session_token: Option<Secret>,
}

/// The name of an AWS region. It is safe as a label of a host name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Region(String);

impl Region {
    /// Accepts names of the form of `eu-west-1`. Other text could redirect a request for a role's keys.
    pub fn parse(name: &str) -> Option<Self> {
        let (words, number) = name.rsplit_once('-')?;
        let consists_of =
            |text: &str, class: fn(&u8) -> bool| !text.is_empty() && text.as_bytes().iter().all(class);
        let is_region = words.contains('-')
            && words.split('-').all(|word| consists_of(word, u8::is_ascii_lowercase))
            && consists_of(number, u8::is_ascii_digit);
        is_region.then(|| Self(name.to_owned()))
    }

    /// Returns the region in a host's name. The last one counts, because the name of the cluster comes first.
    pub fn of_host(host: &str) -> Option<Self> {
        let has_direction = |label: &&str| {
            ["north-", "south-", "east-", "west-", "central-"].iter().any(|it| label.contains(it))
        };
        host.to_ascii_lowercase().rsplit('.').filter(has_direction).find_map(Self::parse)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Returns a token that is valid for 15 minutes from the wall-clock time `now`, unless the keys expire earlier.
pub fn token(keys: &AwsKeys, Region(region): &Region, now: Millis) -> Secret {
    let (host, time) = (format!("kafka.{region}.amazonaws.com"), timestamp(now));
    let scope = format!("{}/{region}/{SERVICE}/aws4_request", &time[..8]);
    let credential = encode(&format!("{}/{scope}", keys.access_key_id.expose()));
    let session =
        keys.session_token.as_ref().map(|it| format!("&X-Amz-Security-Token={}", encode(it.expose())));
    // The signature requires the parameters in this order.
    let query = format!(
        "Action={SERVICE}%3AConnect&X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={credential}&X-Amz-Date={time}\
         &X-Amz-Expires={VALID_SECONDS}{}&X-Amz-SignedHeaders=host",
        session.unwrap_or_default()
    );
    let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", sha256(""));
    let signed = format!("{ALGORITHM}\n{time}\n{scope}\n{}", sha256(&request));

    let key_of = |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes);
    let secret = Secret::from(format!("AWS4{}", keys.secret_access_key.expose()));
    let derive = |key, part: &str| key_of(hmac::sign(&key, part.as_bytes()).as_ref());
    let key = scope.split('/').fold(key_of(secret.expose().as_bytes()), derive);
    let signature = hex(hmac::sign(&key, signed.as_bytes()).as_ref());
    let url =
        format!("https://{host}/?{query}&X-Amz-Signature={signature}&User-Agent={}", encode(USER_AGENT));
    URL_SAFE_NO_PAD.encode(url).into()
}

/// Formats a time as `20240229T235959Z`.
fn timestamp(now: Millis) -> String {
    const END_OF_YEAR_9999: i64 = 253_402_300_799;
    let seconds = (now.0 / 1000).clamp(0, END_OF_YEAR_9999);
    let (mut year, mut month, mut days) = (1970, 1, seconds / 86_400);
    loop {
        let length = match month {
            2 => 28 + i64::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        if days < length {
            break;
        }
        (year, month, days) = (year + month / 12, month % 12 + 1, days - length);
    }
    format!(
        "{year}{month:02}{:02}T{:02}{:02}{:02}Z",
        days + 1,
        seconds / 3600 % 24,
        seconds / 60 % 60,
        seconds % 60
    )
}

/// Escapes all but the unreserved characters of RFC 3986.
fn encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

fn sha256(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn signed_parameters_equal_those_of_the_python_signer() {
        let parts = |url: &str| -> BTreeSet<String> {
            url.split_once("&User-Agent=").unwrap().0.split(['?', '&']).map(str::to_owned).collect()
        };
        let cases = include_str!("../../testdata/msk-iam.txt").lines().filter(|line| !line.starts_with('#'));
        assert_eq!(cases.clone().count(), 4);
        for case in cases {
            let [id, secret, session, region, seconds, url] =
                Vec::from_iter(case.split(' ')).try_into().unwrap();
            let session_token = (session != "-").then(|| session.into());
            let keys = AwsKeys { access_key_id: id.into(), secret_access_key: secret.into(), session_token };
            let token =
                token(&keys, &Region::parse(region).unwrap(), Millis(seconds.parse::<i64>().unwrap() * 1000));
            let ours = String::from_utf8(URL_SAFE_NO_PAD.decode(token.expose()).unwrap()).unwrap();
            assert_eq!(parts(&ours), parts(url));
        }
    }

    #[test]
    fn region_is_found_in_the_names_of_provisioned_and_serverless_brokers() {
        for (host, region) in [
            ("b-1.us-west-2.abc123.c2.kafka.eu-central-1.amazonaws.com", Some("eu-central-1")),
            ("boot-abc.c1.kafka-serverless.AP-SOUTHEAST-2.amazonaws.com.", Some("ap-southeast-2")),
            ("b-2.demo.abc.c3.kafka.cn-north-1.amazonaws.com.cn", Some("cn-north-1")),
            ("kafka.us-gov-west-1.example.com", Some("us-gov-west-1")),
            ("my-kafka-1.example.com", None),
        ] {
            assert_eq!(Region::of_host(host).as_ref().map(Region::as_str), region, "{host}");
        }
    }

    #[test]
    fn text_that_could_name_another_host_is_no_region() {
        for name in ["", "example.com/eu-west-1", "eu-west-1.example.com#", "s3-eu-west-1", "compute-1"] {
            assert_eq!(Region::parse(name), None, "{name}");
        }
    }
}
