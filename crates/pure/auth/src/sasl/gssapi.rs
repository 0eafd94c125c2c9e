//! The security layer negotiation that ends a GSSAPI login (RFC 4752, section 3.1). Kafka uses no layer.
//!
//! Each message is a bit mask of layers and a three-byte buffer size, wrapped by the Kerberos context.

use super::{ExchangeError, Rejection};

const NO_LAYER: u8 = 1;

/// The server's offer. The buffer size is unused, and equals Apache Kafka's.
pub const OFFER: [u8; 4] = [NO_LAYER, 1, 0, 0];

/// Returns the client's response to an offer.
pub fn choose(offer: &[u8]) -> Result<[u8; 4], ExchangeError> {
    match offer {
        [layers, _, _, _] if layers & NO_LAYER != 0 => Ok([NO_LAYER, 0, 0, 0]),
        [_, _, _, _] => Err(ExchangeError("the server requires a GSSAPI security layer".into())),
        _ => Err(ExchangeError("the server's GSSAPI security layer offer is malformed".into())),
    }
}

/// Checks the client's response. As in Apache Kafka, an authorization id after it is ignored.
pub fn check_choice(choice: &[u8]) -> Result<(), Rejection> {
    match choice {
        [layers, _, _, _, ..] if layers & NO_LAYER != 0 => Ok(()),
        _ => Err(Rejection::new("the client did not choose the GSSAPI security layer \"none\"")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_agree_only_on_no_layer() {
        assert_eq!(check_choice(&choose(&OFFER).unwrap()), Ok(()));
        assert_eq!(choose(&[7, 0, 16, 0]), Ok([1, 0, 0, 0]));
        assert_eq!(check_choice(b"\x01\x01\0\0admin"), Ok(()));
        for message in [&[6, 0, 16, 0][..], &[1, 0, 0], &[]] {
            assert!(choose(message).is_err() && check_choice(message).is_err(), "{message:?}");
        }
    }
}
