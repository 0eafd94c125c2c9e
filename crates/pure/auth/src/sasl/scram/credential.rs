//! The two hash functions, and the keys that a server stores instead of a password.

use std::fmt;
use std::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2};
use zeroize::Zeroizing;

/// A SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ScramMechanism {
    Sha256,
    Sha512,
}

impl ScramMechanism {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];
    /// The lowest iteration count that Kafka accepts, and its default.
    pub const ITERATIONS_MIN: i32 = 4096;
    /// The highest iteration count that Kafka stores.
    pub const ITERATIONS_MAX: i32 = 16_384;

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    pub fn from_id(id: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.id() == id)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// Returns the mechanism's number in requests and metadata records.
    pub fn id(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    /// Runs PBKDF2, which takes milliseconds. An iteration count below 1 counts as 1.
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: i32) -> Zeroizing<Vec<u8>> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let iterations = u32::try_from(iterations).ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN);
        let mut salted = Zeroizing::new(vec![0; self.hmac().digest_algorithm().output_len()]);
        pbkdf2::derive(algorithm, iterations, salt, password, &mut salted);
        salted
    }

    pub(super) fn client_key(self, salted_password: &[u8]) -> hmac::Tag {
        self.sign(salted_password, b"Client Key")
    }

    pub(super) fn sign(self, key: &[u8], message: &[u8]) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(self.hmac(), key), message)
    }

    pub(super) fn hash(self, bytes: &[u8]) -> digest::Digest {
        digest::digest(self.hmac().digest_algorithm(), bytes)
    }

    fn hmac(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }
}

/// What a server needs to verify a password and to prove that it knows the user.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
    pub iterations: i32,
}

impl ScramCredential {
    /// Derives the keys from a password, which takes a PBKDF2.
    pub fn from_password(mechanism: ScramMechanism, password: &[u8], salt: &[u8], iterations: i32) -> Self {
        let salted_password = mechanism.salted_password(password, salt, iterations);
        Self::from_salted_password(mechanism, &salted_password, salt, iterations)
    }

    /// Derives the keys from the result of [`ScramMechanism::salted_password`].
    pub fn from_salted_password(
        mechanism: ScramMechanism,
        salted_password: &[u8],
        salt: &[u8],
        iterations: i32,
    ) -> Self {
        Self {
            salt: salt.to_vec(),
            stored_key: mechanism.hash(mechanism.client_key(salted_password).as_ref()).as_ref().to_vec(),
            server_key: mechanism.sign(salted_password, b"Server Key").as_ref().to_vec(),
            iterations,
        }
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}
