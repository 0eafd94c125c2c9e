//! The three clouds, and what the options of `object_store` mean for each.
//!
//! An option has several spellings. Everything here uses the canonical one, which [`Cloud::option_key`] returns.

use std::fmt;

use object_store::aws::AmazonS3ConfigKey;
use object_store::azure::AzureConfigKey;
use object_store::gcp::GoogleConfigKey;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cloud {
    S3,
    Gcs,
    Azure,
}

/// The options that `object_store` silently ignores, or fails on, unless a second one is set too.
pub(crate) const COMPANIONS: &[(&str, &str)] = &[
    ("aws_access_key_id", "aws_secret_access_key"),
    ("aws_secret_access_key", "aws_access_key_id"),
    ("aws_session_token", "aws_access_key_id"),
    ("aws_role_arn", "aws_web_identity_token_file"),
    ("aws_web_identity_token_file", "aws_role_arn"),
    ("aws_container_credentials_full_uri", "aws_container_authorization_token_file"),
    ("aws_container_authorization_token_file", "aws_container_credentials_full_uri"),
    ("aws_sse_kms_key_id", "aws_server_side_encryption"),
    ("aws_sse_customer_key_base64", "aws_server_side_encryption"),
    ("azure_storage_client_secret", "azure_storage_client_id"),
    ("azure_storage_client_secret", "azure_storage_tenant_id"),
];

impl Cloud {
    pub fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Gcs => "gs",
            Self::Azure => "az",
        }
    }

    /// Returns the canonical name of an option, or `None` if this cloud has no such option.
    pub fn option_key(self, name: &str) -> Option<String> {
        let name = name.to_ascii_lowercase();
        if name == "checksum_algorithm" {
            return Some(self.checksum_key().to_owned());
        }
        let key = match self {
            Self::S3 => name.parse::<AmazonS3ConfigKey>().ok()?.as_ref().to_owned(),
            Self::Gcs => name.parse::<GoogleConfigKey>().ok()?.as_ref().to_owned(),
            Self::Azure => name.parse::<AzureConfigKey>().ok()?.as_ref().to_owned(),
        };
        Some(if key == "aws_endpoint_url_s3" { self.endpoint_key().to_owned() } else { key })
    }

    /// Returns the option that an environment variable sets.
    pub fn variable_key(self, variable: &str) -> Option<String> {
        let prefix = match self {
            Self::S3 => "AWS_",
            Self::Gcs => "GOOGLE_",
            // App Service and Container Apps announce their managed identity with this variable.
            Self::Azure if variable == "IDENTITY_ENDPOINT" => "",
            Self::Azure => "AZURE_",
        };
        self.option_key(variable).filter(|_| variable.starts_with(prefix))
    }

    pub fn bucket_key(self) -> &'static str {
        match self {
            Self::S3 => "aws_bucket",
            Self::Gcs => "google_bucket",
            Self::Azure => "azure_container_name",
        }
    }

    pub fn endpoint_key(self) -> &'static str {
        match self {
            Self::S3 => "aws_endpoint",
            Self::Gcs => "google_base_url",
            Self::Azure => "azure_storage_endpoint",
        }
    }

    /// Returns the option that selects the checksum of uploads. `object_store` has it only for S3.
    pub fn checksum_key(self) -> &'static str {
        match self {
            Self::S3 => "aws_checksum_algorithm",
            Self::Gcs | Self::Azure => "checksum_algorithm",
        }
    }

    /// Returns the values of that option besides `none`. The first is the default.
    pub fn checksum_algorithms(self) -> &'static [&'static str] {
        match self {
            Self::S3 => &["crc64nvme", "sha256"],
            Self::Gcs => &["crc32c"],
            Self::Azure => &["crc64nvme"],
        }
    }

    /// Returns the options that choose an identity. They come either from the configs or from the environment.
    pub fn credential_keys(self) -> &'static [&'static str] {
        match self {
            Self::S3 => &[
                "aws_access_key_id",
                "aws_secret_access_key",
                "aws_session_token",
                "aws_web_identity_token_file",
                "aws_role_arn",
                "aws_container_credentials_relative_uri",
                "aws_container_credentials_full_uri",
                "aws_container_authorization_token_file",
                "aws_skip_signature",
            ],
            Self::Gcs => &[
                "google_service_account",
                "google_service_account_key",
                "google_application_credentials",
                "google_bearer_token",
                "google_skip_signature",
            ],
            Self::Azure => &[
                "azure_storage_account_key",
                "azure_storage_sas_key",
                "azure_storage_token",
                "azure_storage_client_secret",
                "azure_federated_token_file",
                "azure_fabric_session_token",
                "azure_use_azure_cli",
                "azure_credential_type",
                "azure_skip_signature",
            ],
        }
    }

    /// Returns the options that apply unless the configs or the environment set them.
    pub fn defaults(self) -> &'static [(&'static str, &'static str)] {
        match self {
            // Signing a payload hashes every byte, although TLS and the checksum already protect it. Objects are
            // deleted one at a time, and not every compatible server has the bulk request.
            Self::S3 => &[("aws_unsigned_payload", "true"), ("aws_disable_bulk_delete", "true")],
            Self::Gcs => &[("google_disable_bulk_delete", "true")],
            Self::Azure => &[],
        }
    }
}

impl fmt::Display for Cloud {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::S3 => "S3",
            Self::Gcs => "Google Cloud Storage",
            Self::Azure => "Azure Blob Storage",
        })
    }
}
