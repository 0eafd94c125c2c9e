//! The APIs that only Ottla has, and the key that stands for an API of either kind.
//!
//! [`ApiKey`] has exactly Apache Kafka's keys, so that programs can match it exhaustively. Private keys start at 20000,
//! far from Kafka's and from those of other vendors. Their messages are flexible in every version, and each response
//! starts with `ThrottleTimeMs` and `ErrorCode`.

use std::fmt;

use crate::MessageSchema;
use crate::api::api_versions::ApiVersion;
use crate::api::describe_delivery::{ExtendedDescribeDeliveryRequest, ExtendedDescribeDeliveryResponse};
use crate::api::describe_tiering::{ExtendedDescribeTieringRequest, ExtendedDescribeTieringResponse};
use crate::api::diagnose::{ExtendedDiagnoseRequest, ExtendedDiagnoseResponse};
use crate::api::rebuild_tier::{ExtendedRebuildTierRequest, ExtendedRebuildTierResponse};
use crate::api::report_logs::{ExtendedReportLogsRequest, ReportLogsResponse};
use crate::{ApiKey, Message, Versions};

/// A request of a private API. Its response has the same version.
pub trait PrivateRequest: Message {
    const KEY: PrivateKey;
    type Response: Message;
}

/// Generates the enum from the table's rows: `Name = key: module::{Request, Response};`.
macro_rules! private_keys {
    ($($name:ident = $key:literal: $module:ident::{$request:ident, $response:ident};)*) => {
        /// The type of a request that only Ottla serves.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[repr(i16)]
        #[non_exhaustive]
        pub enum PrivateKey {
            $($name = $key,)*
        }

        impl PrivateKey {
            /// All keys in ascending order.
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            /// Returns the schemas of the request and of the response.
            pub fn schemas(self) -> [&'static MessageSchema; 2] {
                match self {
                    $(Self::$name => [crate::api::$module::$request::SCHEMA, crate::api::$module::$response::SCHEMA],)*
                }
            }
        }

        $(impl PrivateRequest for crate::api::$module::$request {
            const KEY: PrivateKey = PrivateKey::$name;
            type Response = crate::api::$module::$response;
        })*
    };
}

private_keys! {
    Mirrors = 20000: mirrors::{MirrorsRequest, MirrorsResponse};
    Diagnose = 20001: diagnose::{DiagnoseRequest, DiagnoseResponse};
    DescribeTiering = 20002: describe_tiering::{DescribeTieringRequest, DescribeTieringResponse};
    Scrub = 20003: scrub::{ScrubRequest, ScrubResponse};
    ReportLogs = 20004: report_logs::{ReportLogsRequest, ReportLogsResponse};
    DescribeBackup = 20005: describe_backup::{DescribeBackupRequest, DescribeBackupResponse};
    CallerAddress = 20006: caller_address::{CallerAddressRequest, CallerAddressResponse};
    WatchBroker = 20007: watch_broker::{WatchBrokerRequest, WatchBrokerResponse};
    RebuildTier = 20008: rebuild_tier::{RebuildTierRequest, RebuildTierResponse};
    AdoptStore = 20009: adopt_store::{AdoptStoreRequest, AdoptStoreResponse};
    DescribeDelivery = 20010: describe_delivery::{DescribeDeliveryRequest, DescribeDeliveryResponse};
}

// The messages that extend an API with tagged fields have its key.

impl PrivateRequest for ExtendedDiagnoseRequest {
    const KEY: PrivateKey = PrivateKey::Diagnose;
    type Response = ExtendedDiagnoseResponse;
}

impl PrivateRequest for ExtendedDescribeTieringRequest {
    const KEY: PrivateKey = PrivateKey::DescribeTiering;
    type Response = ExtendedDescribeTieringResponse;
}

impl PrivateRequest for ExtendedReportLogsRequest {
    const KEY: PrivateKey = PrivateKey::ReportLogs;
    type Response = ReportLogsResponse;
}

impl PrivateRequest for ExtendedRebuildTierRequest {
    const KEY: PrivateKey = PrivateKey::RebuildTier;
    type Response = ExtendedRebuildTierResponse;
}

impl PrivateRequest for ExtendedDescribeDeliveryRequest {
    const KEY: PrivateKey = PrivateKey::DescribeDelivery;
    type Response = ExtendedDescribeDeliveryResponse;
}

impl PrivateKey {
    /// The API that every Ottla node advertises, and that distinguishes it from Apache Kafka.
    pub const OF_EVERY_NODE: Self = Self::Diagnose;

    /// Returns whether a node with these `api_keys` advertises the API.
    pub fn is_listed_in(self, api_keys: &[ApiVersion]) -> bool {
        api_keys.iter().any(|api| api.api_key == self as i16)
    }
}

/// The key in the header of any request. `Debug` and `Display` give the API's name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RequestKey {
    Kafka(ApiKey),
    Private(PrivateKey),
}

impl RequestKey {
    /// The number of keys.
    pub const COUNT: usize = ApiKey::ALL.len() + PrivateKey::ALL.len();

    /// Returns all keys in ascending order.
    pub fn all() -> impl Iterator<Item = Self> {
        let private = PrivateKey::ALL.iter().copied().map(Self::Private);
        ApiKey::ALL.iter().copied().map(Self::Kafka).chain(private)
    }

    /// Returns the key with this number.
    #[inline]
    pub fn from_i16(number: i16) -> Option<Self> {
        let private = || PrivateKey::ALL.iter().copied().find(|key| *key as i16 == number);
        ApiKey::from_i16(number).map(Self::Kafka).or_else(|| private().map(Self::Private))
    }

    /// Returns the number in the request header.
    pub fn number(self) -> i16 {
        match self {
            Self::Kafka(key) => key as i16,
            Self::Private(key) => key as i16,
        }
    }

    /// Returns the position in [`Self::all`].
    #[inline]
    pub fn index(self) -> usize {
        match self {
            Self::Kafka(key) => key as usize,
            Self::Private(key) => ApiKey::ALL.len() + PrivateKey::ALL.partition_point(|it| *it < key),
        }
    }

    /// Returns the key if Apache Kafka has it too.
    #[inline]
    pub fn kafka(self) -> Option<ApiKey> {
        match self {
            Self::Kafka(key) => Some(key),
            Self::Private(_) => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Kafka(key) => key.name(),
            Self::Private(key) => key.name(),
        }
    }

    /// Returns the versions that a node advertises. May be empty.
    #[inline]
    pub fn stable_versions(self) -> Versions {
        self.kafka().map_or_else(|| self.request_schema().versions, ApiKey::stable_versions)
    }

    pub fn request_schema(self) -> &'static MessageSchema {
        match self {
            Self::Kafka(key) => key.request_schema(),
            Self::Private(key) => key.schemas()[0],
        }
    }

    pub fn response_schema(self) -> &'static MessageSchema {
        match self {
            Self::Kafka(key) => key.response_schema(),
            Self::Private(key) => key.schemas()[1],
        }
    }

    /// As [`ApiKey::request_header_version`].
    #[inline]
    pub fn request_header_version(self, version: i16) -> i16 {
        self.kafka().map_or(2, |key| key.request_header_version(version))
    }

    /// As [`ApiKey::response_header_version`].
    #[inline]
    pub fn response_header_version(self, version: i16) -> i16 {
        self.kafka().map_or(1, |key| key.response_header_version(version))
    }
}

impl From<ApiKey> for RequestKey {
    #[inline]
    fn from(key: ApiKey) -> Self {
        Self::Kafka(key)
    }
}

impl From<PrivateKey> for RequestKey {
    fn from(key: PrivateKey) -> Self {
        Self::Private(key)
    }
}

impl PartialEq<ApiKey> for RequestKey {
    #[inline]
    fn eq(&self, other: &ApiKey) -> bool {
        self.kafka() == Some(*other)
    }
}

impl fmt::Display for RequestKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl fmt::Debug for RequestKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
