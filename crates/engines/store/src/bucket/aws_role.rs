//! The temporary keys of this process's AWS role, for callers that sign requests to other services than S3.

use std::collections::BTreeMap;
use std::time::Duration;

use object_store::aws::AwsCredentialProvider;

use super::signer::credentials;
use crate::cause::Cause;
use crate::cloud::{COMPANIONS, Cloud};

/// The longest wait for keys. It ends before a command gives up its connection, so that the cause is reported.
const TIMEOUT: Duration = Duration::from_secs(4);

/// The variables that choose a role other than the instance's, in their order of precedence.
const ROLES: [(&str, &str); 3] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "the web identity"),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "the container's role"),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "the container's role"),
];

/// The other variables that `object_store` needs for roles.
const DETAILS: [&str; 7] = [
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_ENDPOINT_URL_STS",
    "AWS_IMDSV1_FALLBACK",
    "AWS_METADATA_ENDPOINT",
    "AWS_REGION",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
];

/// A web identity, a container's role or the instance's role.
pub struct AwsRole {
    provider: AwsCredentialProvider,
    description: &'static str,
}

/// The keys of a role. They stay valid for at least five minutes, if the role's keys last that long.
pub struct AwsRoleKeys {
    pub access_key_id: String,
    pub secret_access_key: String,
    pub session_token: Option<String>,
}

impl AwsRole {
    /// Chooses the role by the `AWS_*` variables, without using the network. The name `region` must be a valid one,
    /// because it selects the host of the token service if `AWS_REGION` is not set.
    pub fn new(variable: &dyn Fn(&str) -> Option<String>, region: &str) -> Result<Self, String> {
        let defaults = [
            // The builder demands a bucket, which is never contacted.
            ("aws_bucket", "none"),
            ("aws_region", region),
            // Each request has its own runtime.
            ("pool_max_idle_per_host", "0"),
        ];
        let mut options = BTreeMap::from(defaults.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let endpoint = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT");
        options.extend(
            endpoint.map(|url| ("aws_metadata_endpoint".to_owned(), url.trim_end_matches('/').to_owned())),
        );
        for name in ROLES.map(|(name, _)| name).into_iter().chain(DETAILS) {
            let key = Cloud::S3.variable_key(name).expect("invariant: object_store knows these variables");
            options.extend(variable(name).map(|value| (key, value)));
        }
        // `object_store` would fall back to the instance's role.
        if let Some((set, missing)) =
            COMPANIONS.iter().find(|(a, b)| options.contains_key(*a) && !options.contains_key(*b))
        {
            return Err(format!("{} needs {}", set.to_uppercase(), missing.to_uppercase()));
        }
        let description = match ROLES.into_iter().find(|(name, _)| variable(name).is_some()) {
            Some((name, description)) => check_token_file(name, variable).map(|()| description)?,
            None if variable("AWS_EC2_METADATA_DISABLED")
                .is_some_and(|it| it.eq_ignore_ascii_case("true")) =>
            {
                return Err(
                    "the process has no web identity or container role, while AWS_EC2_METADATA_DISABLED \
                            excludes the instance's role"
                        .to_owned(),
                );
            }
            None => "the instance's role",
        };
        let provider =
            credentials(&options).map_err(|cause| format!("{description} cannot be used: {cause}"))?;
        Ok(Self { provider, description })
    }

    /// Returns the cached keys, or fetches new ones. Blocks, and must not be called inside a runtime.
    pub fn keys(&self) -> Result<AwsRoleKeys, String> {
        let failed = |cause: String| format!("cannot get the AWS keys of {}: {cause}", self.description);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| failed(error.to_string()))?;
        let fetched =
            runtime.block_on(async { tokio::time::timeout(TIMEOUT, self.provider.get_credential()).await });
        runtime.shutdown_background();
        let keys = fetched
            .map_err(|_| failed(Cause::of_stall(TIMEOUT).text))?
            .map_err(|it| failed(Cause::of(&it).text))?;
        Ok(AwsRoleKeys {
            access_key_id: keys.key_id.clone(),
            secret_access_key: keys.secret_key.clone(),
            session_token: keys.token.clone(),
        })
    }
}

/// Checks the token file of the role that the variable `role` selects. The errors of a fetch would not name it.
fn check_token_file(role: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<(), String> {
    let (name, is_header) = match role {
        "AWS_WEB_IDENTITY_TOKEN_FILE" => (role, false),
        "AWS_CONTAINER_CREDENTIALS_FULL_URI" => ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", true),
        _ => return Ok(()),
    };
    let path = variable(name).unwrap_or_default();
    match std::fs::read_to_string(&path) {
        Err(error) => Err(format!("{name}={path} cannot be read: {error}")),
        Ok(token) if is_header && token.contains(['\r', '\n']) => {
            Err(format!("the token in {name}={path} must not have a line break"))
        }
        Ok(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No keys are fetched, and the instance's endpoint is on loopback in any case.
    fn choose(variables: &str) -> String {
        let variables = format!("AWS_EC2_METADATA_SERVICE_ENDPOINT=http://127.0.0.1:1 {variables}");
        let get = |name: &str| {
            variables.split(' ').find_map(|it| it.strip_prefix(name)?.strip_prefix('=')).map(String::from)
        };
        AwsRole::new(&get, "eu-west-1").map_or_else(|error| error, |role| role.description.to_owned())
    }

    #[test]
    fn role_of_the_instance_is_no_fallback_and_can_be_excluded() {
        let container = "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://127.0.0.1:1";
        assert_eq!(choose("AWS_EC2_METADATA_DISABLED=false"), "the instance's role");
        assert!(choose("AWS_EC2_METADATA_DISABLED=TRUE").contains("AWS_EC2_METADATA_DISABLED excludes"));
        assert_eq!(choose("AWS_ROLE_ARN=a"), "AWS_ROLE_ARN needs AWS_WEB_IDENTITY_TOKEN_FILE");
        assert!(choose(container).ends_with("needs AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"));
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().display();
        let complete = format!(
            "{container} AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE={path} AWS_EC2_METADATA_DISABLED=true"
        );
        assert_eq!(choose(&complete), "the container's role");
        let web = "AWS_ROLE_ARN=a AWS_ENDPOINT_URL_STS=https://127.0.0.1:1 AWS_WEB_IDENTITY_TOKEN_FILE";
        assert_eq!(choose(&format!("{complete} {web}={path}")), "the web identity");
        assert!(choose(&format!("{web}={path}-missing")).contains("-missing cannot be read"));
        std::fs::write(&file, "token\n").unwrap();
        assert!(choose(&complete).ends_with("must not have a line break"));
    }
}
