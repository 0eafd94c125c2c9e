//! Recognizes non-Kafka peers, so that the error for a wrong port says what is probably listening there.
//!
//! Every diagnosis is an [`RpcError::Io`], like any other lost connection. The caller may retry, because a broker may
//! take over the port later.

use std::io::{self, ErrorKind};

use ottla_transport::FrameError;

use crate::error::RpcError;

const NOT_KAFKA: &str = "it does not speak Kafka's protocol";

/// Explains an invalid frame length by the protocol that begins with those four bytes.
pub(crate) fn of_frame(error: FrameError) -> io::Error {
    let length = match error {
        FrameError::Negative(length) => length as u32,
        FrameError::TooLarge { len, .. } => len as u32,
    };
    let peer = match length.to_be_bytes() {
        // A status line, or a page without one.
        [b'H', b'T', b'T', b'P'] | [b'<', ..] => "an HTTP server",
        // An alert or handshake record, followed by the major version.
        [0x15 | 0x16, 3, ..] => "a TLS listener",
        _ => "a server of another kind",
    };
    io::Error::new(
        ErrorKind::InvalidData,
        format!("this looks like {peer}: {NOT_KAFKA} in plaintext ({error})"),
    )
}

/// Explains an error that occurred before the peer sent a valid ApiVersions response.
pub(crate) fn of_handshake(error: RpcError) -> RpcError {
    match error {
        RpcError::Io(error)
            if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) =>
        {
            let reason = "the peer closed the connection at the first request: this looks like a TLS listener (only \
                          plaintext is supported), or a node that is stopping or at its connection limit";
            io::Error::new(error.kind(), reason).into()
        }
        RpcError::Decode(_) | RpcError::Correlation { .. } => {
            io::Error::new(ErrorKind::InvalidData, format!("{NOT_KAFKA}: {error}")).into()
        }
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::mock_peer::Listener;

    #[tokio::test]
    async fn connect_error_names_the_non_kafka_peer() {
        let cases: [(&[u8], &str); 8] = [
            (b"HTTP/1.1 400 Bad Request\r\n\r\n", "this looks like an HTTP server"),
            (b"<!DOCTYPE HTML>", "this looks like an HTTP server"),
            (&[0x15, 3, 3, 0, 2, 2, 0x32], "this looks like a TLS listener: it does not speak"),
            (b"220 mail.example.org ESMTP", "this looks like a server of another kind"),
            (&[0xff; 4], "this looks like a server of another kind"),
            (b"", "closed the connection at the first request: this looks like a TLS listener"),
            (&[0, 0, 0, 4, 0, 0, 0, 9], "Kafka's protocol: received a response with correlation id 9"),
            (&[0, 0, 0, 4, 0, 0, 0, 1], "Kafka's protocol: cannot decode the response"),
        ];
        for (bytes, expected) in cases {
            let listener = Listener::bind().await;
            let peer = async {
                let mut peer = listener.accept().await;
                peer.read_request().await;
                peer.stream.write_all(bytes).await.unwrap();
            };
            let error = tokio::join!(listener.connect::<()>(), peer).0.unwrap_err();
            assert!(matches!(error, RpcError::Io(_)) && error.to_string().contains(expected), "{error}");
        }
    }
}
