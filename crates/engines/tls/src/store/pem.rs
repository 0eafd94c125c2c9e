//! PEM text with certificates and private keys.
//!
//! Line breaks have no meaning, because a properties file turns them into spaces or drops them. Text between blocks and
//! blocks of other kinds are ignored.

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use zeroize::Zeroizing;

use super::{Key, Store, StoreError, StoredKey, certificate};
use crate::ber::{Malformed, Reader};

pub fn parse(bytes: &[u8]) -> Result<Store, StoreError> {
    let decoded = Zeroizing::new(ottla_model::text::decode(bytes));
    // Environment variables and JSON often carry a line break as a backslash and a letter.
    let text = Zeroizing::new(Zeroizing::new(decoded.replace("\\n", " ")).replace("\\r", " "));
    let mut blocks = text.split("-BEGIN").skip(1).peekable();
    if blocks.peek().is_none() {
        return Err(StoreError::UnknownFormat);
    }
    let mut store = Store::default();
    for block in blocks {
        let (label, rest) = block.split_once('-').ok_or(Malformed)?;
        let body = rest.split_once("-END").ok_or(Malformed)?.0.trim_matches('-');
        let key = match label.split_whitespace().collect::<String>().as_str() {
            "CERTIFICATE" | "X509CERTIFICATE" | "TRUSTEDCERTIFICATE" => {
                // OpenSSL's trusted certificates are followed by their trust settings.
                store.trusted.push(certificate(Reader(&decode(body)?.1).any()?.encoded)?);
                continue;
            }
            "ENCRYPTEDPRIVATEKEY" => Key::Encrypted(decode(body)?.1.to_vec()),
            "PRIVATEKEY" | "RSAPRIVATEKEY" | "ECPRIVATEKEY" | "DSAPRIVATEKEY" => match decode(body)? {
                (Some(dek_info), data) => {
                    Key::Traditional { dek_info: dek_info.to_owned(), data: data.to_vec() }
                }
                (None, der) => Key::Plain(der),
            },
            _ => continue,
        };
        store.keys.push(StoredKey { alias: None, key, chain: Vec::new() });
    }
    store.shared.clone_from(&store.trusted);
    Ok(store)
}

/// Returns the `DEK-Info` header and the bytes of a block.
fn decode(body: &str) -> Result<(Option<&str>, Zeroizing<Vec<u8>>), Malformed> {
    let mut dek_info = None;
    let mut base64 = Zeroizing::new(String::with_capacity(body.len()));
    let mut words = body.split_whitespace();
    while let Some(word) = words.next() {
        match word {
            "DEK-Info:" => dek_info = words.next(),
            "Proc-Type:" => drop(words.next()),
            _ => base64.push_str(word),
        }
    }
    let bytes = BASE64_STANDARD_NO_PAD.decode(base64.trim_end_matches('=')).map_err(|_| Malformed)?;
    Ok((dek_info, Zeroizing::new(bytes)))
}
