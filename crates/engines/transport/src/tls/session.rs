//! One TLS session without I/O, on top of rustls' unbuffered API.
//!
//! Records are passed to rustls one at a time, so that no more is decrypted than the caller has room for. rustls
//! handles alerts, key updates and the limits of each key.

use std::fmt;
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, EncryptError, UnbufferedStatus};
use rustls::{ClientConfig, CommonState, Error, ServerConfig};

/// The content type, version and length that precede each record.
const HEADER_BYTES: usize = 5;
/// Every valid record is shorter than this (RFC 5246, section 6.2.3).
const RECORD_BYTES_END: usize = 16 * 1024 + 2048;
/// The most bytes of records that an incomplete handshake message may occupy. rustls limits the message to 64 KiB, but
/// not the overhead of the records into which a peer splits it.
const FRAGMENT_BYTES_MAX: usize = 80 * 1024;

/// The state of TLS on one connection, with the records that it has received and those that it must send.
pub(crate) struct Session {
    side: Side,
    /// Received ciphertext. It starts at a record boundary.
    pub incoming: BytesMut,
    /// The bytes at the start of `incoming` that rustls has processed and still needs: an incomplete handshake message.
    retained: usize,
    /// Handshake and alert records. They must be sent before anything else is encrypted.
    pub control: BytesMut,
    /// Whether the peer has sent close_notify.
    pub is_closed: bool,
    /// The error that has ended the session. Its alert, if it has one, was added to `control`.
    pub failure: Option<Error>,
}

enum Side {
    Client(UnbufferedClientConnection),
    Server(UnbufferedServerConnection),
}

/// The purpose of a call into rustls.
enum Task<'a> {
    /// Produces pending handshake records.
    Advance,
    /// Passes the application data of a record to the function.
    Decrypt(&'a mut dyn FnMut(&[u8])),
    Encrypt {
        plaintext: &'a [u8],
        records: &'a mut [u8],
    },
    Close {
        records: &'a mut [u8],
    },
}

enum Progress {
    Continue,
    PeerClosed,
    /// The task is complete and has written this many bytes of records.
    Done(usize),
}

impl Session {
    pub fn client(config: Arc<ClientConfig>, name: ServerName<'static>) -> Result<Self, Error> {
        let mut session = Self::new(Side::Client(UnbufferedClientConnection::new(config, name)?));
        session.run(Task::Advance)?;
        Ok(session)
    }

    pub fn server(config: Arc<ServerConfig>) -> Result<Self, Error> {
        Ok(Self::new(Side::Server(UnbufferedServerConnection::new(config)?)))
    }

    fn new(side: Side) -> Self {
        let (incoming, control) = Default::default();
        Self { side, incoming, retained: 0, control, is_closed: false, failure: None }
    }

    pub fn state(&self) -> &CommonState {
        match &self.side {
            Side::Client(connection) => connection,
            Side::Server(connection) => connection,
        }
    }

    /// Returns the length of the next record, with its header, if it is complete and the session still takes records.
    /// An invalid header counts as a complete record, so that rustls rejects it at once.
    pub fn next_record_len(&self) -> Option<usize> {
        if self.is_closed || self.failure.is_some() {
            return None;
        }
        let rest = &self.incoming[self.retained..];
        let &[content_type, major_version, _, high, low] = rest.first_chunk::<HEADER_BYTES>()?;
        let len = usize::from(u16::from_be_bytes([high, low]));
        let is_valid = (20..=24).contains(&content_type) && major_version == 3 && len < RECORD_BYTES_END;
        Some(HEADER_BYTES + if is_valid { len } else { 0 }).filter(|len| *len <= rest.len())
    }

    /// Processes the next record, whose length is `len`, and passes its application data to `deliver`. An error is
    /// stored in `failure`.
    pub fn decrypt(&mut self, len: usize, mut deliver: impl FnMut(&[u8])) {
        self.retained += len;
        if self.run(Task::Decrypt(&mut deliver)).is_ok() && self.retained > FRAGMENT_BYTES_MAX {
            let reason = format!("the peer's handshake message takes more than {FRAGMENT_BYTES_MAX} bytes");
            self.failure = Some(Error::General(reason));
        }
    }

    /// Encrypts `plaintext` into `records` and returns their length.
    pub fn encrypt(&mut self, plaintext: &[u8], records: &mut [u8]) -> Result<usize, Error> {
        self.run(Task::Encrypt { plaintext, records })
    }

    /// Writes a close_notify alert into `records` and returns its length.
    pub fn close(&mut self, records: &mut [u8]) -> Result<usize, Error> {
        self.run(Task::Close { records })
    }

    fn run(&mut self, mut task: Task<'_>) -> Result<usize, Error> {
        loop {
            if let Some(failure) = &self.failure {
                return Err(failure.clone());
            }
            match self.step(&mut task) {
                Ok(Progress::Continue) => {}
                Ok(Progress::PeerClosed) => self.is_closed = true,
                Ok(Progress::Done(len)) => return Ok(len),
                Err(error) => {
                    // Collect the alert. rustls returns its pending records before it looks at any input.
                    while self.state().wants_write() && self.step(&mut Task::Advance).is_ok() {}
                    self.failure = Some(error);
                }
            }
        }
    }

    fn step(&mut self, task: &mut Task<'_>) -> Result<Progress, Error> {
        let (records, control) = (&mut self.incoming[..self.retained], &mut self.control);
        let (discard, progress) = match &mut self.side {
            Side::Client(connection) => handle(connection.process_tls_records(records), task, control),
            Side::Server(connection) => handle(connection.process_tls_records(records), task, control),
        };
        self.incoming.advance(discard);
        self.retained -= discard;
        progress
    }
}

/// Acts on a state of rustls. Also returns the number of received bytes that rustls no longer needs.
fn handle<Data>(
    status: UnbufferedStatus<'_, '_, Data>,
    task: &mut Task<'_>,
    control: &mut BytesMut,
) -> (usize, Result<Progress, Error>) {
    let mut discard = status.discard;
    let progress = status.state.and_then(|state| match (state, task) {
        (ConnectionState::ReadTraffic(mut traffic), Task::Decrypt(deliver)) => {
            while let Some(record) = traffic.next_record().transpose()? {
                discard += record.discard;
                deliver(record.payload);
            }
            Ok(Progress::Continue)
        }
        (ConnectionState::EncodeTlsData(mut record), _) => {
            if let Err(EncodeError::InsufficientSize(size)) = record.encode(&mut []) {
                let start = control.len();
                control.resize(start + size.required_size, 0);
                record.encode(&mut control[start..]).map_err(|error| Error::General(error.to_string()))?;
            }
            Ok(Progress::Continue)
        }
        (ConnectionState::TransmitTlsData(records), _) => {
            records.done();
            Ok(Progress::Continue)
        }
        (ConnectionState::PeerClosed, _) => Ok(Progress::PeerClosed),
        (ConnectionState::WriteTraffic(mut traffic), Task::Encrypt { plaintext, records }) => {
            traffic.encrypt(plaintext, records).map(Progress::Done).map_err(encrypt_error)
        }
        (ConnectionState::WriteTraffic(mut traffic), Task::Close { records }) => {
            traffic.queue_close_notify(records).map(Progress::Done).map_err(encrypt_error)
        }
        (
            ConnectionState::WriteTraffic(_) | ConnectionState::BlockedHandshake | ConnectionState::Closed,
            Task::Advance | Task::Decrypt(_),
        ) => Ok(Progress::Done(0)),
        (state, _) => Err(Error::General(format!("TLS is in the unexpected state {state:?}"))),
    });
    (discard, progress)
}

fn encrypt_error(error: EncryptError) -> Error {
    Error::General(match error {
        EncryptError::EncryptExhausted => {
            "the connection has sent as many records as one TLS 1.2 key allows; TLS 1.3 has no such limit"
                .to_owned()
        }
        error => error.to_string(),
    })
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("version", &self.state().protocol_version())
            .field("failure", &self.failure)
            .finish_non_exhaustive()
    }
}
