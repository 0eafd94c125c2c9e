//! Explains why Google credentials that other programs accept cannot be used.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::Value;

/// The types that `object_store` does not read, and their purposes.
const UNSUPPORTED: [(&str, &str); 3] = [
    ("external_account", "workload identity federation"),
    ("external_account_authorized_user", "workforce identity federation"),
    ("impersonated_service_account", "impersonation"),
];

/// Returns the cause and the remedy if `options` select credentials of a type that is not supported.
pub(super) fn unsupported_credentials(options: &BTreeMap<String, String>) -> Option<String> {
    // With a token, the client reads no credentials, and has failed for another reason.
    if options.contains_key("google_bearer_token") {
        return None;
    }
    let (json, source) = match options.get("google_service_account_key") {
        Some(json) => (json.clone(), "the configured key"),
        None => {
            let named =
                options.get("google_service_account").or(options.get("google_application_credentials"));
            let (path, source) = match named {
                Some(path) => (PathBuf::from(path), "the configured file"),
                None => (
                    PathBuf::from(std::env::var_os("HOME")?)
                        .join(".config/gcloud/application_default_credentials.json"),
                    "gcloud's application default credentials",
                ),
            };
            (std::fs::read_to_string(path).ok()?, source)
        }
    };
    let credentials: Value = serde_json::from_str(&json).ok()?;
    let (name, purpose) = UNSUPPORTED.into_iter().find(|(name, _)| credentials["type"] == *name)?;
    Some(format!(
        "Google credentials of the type {name} ({purpose}), as in {source}, are not supported; use the key of a \
         service account, or remove them to use the identity of the machine or of the GKE pod"
    ))
}
