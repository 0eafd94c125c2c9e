//! The generated certificates, users and client files of a test broker.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use ottla_auth::{ScramMechanism, SecurityProtocol};
use ottla_protocol::records::metadata::UserScramCredentialRecord;
use ottla_server::development::{self, GeneratedSecurity, SecurityOptions};
use ottla_server::storage::{self, scram};
use tempfile::TempDir;

/// A temporary directory that is created on first use. The brokers of a cluster share one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Files(Arc<OnceLock<TempDir>>);

impl Files {
    fn path(&self) -> io::Result<&Path> {
        if let Some(directory) = self.0.get() {
            return Ok(directory.path());
        }
        let created = tempfile::tempdir()?;
        Ok(self.0.get_or_init(|| created).path())
    }
}

/// The security of one broker, which may be none.
#[derive(Debug)]
pub(crate) struct Security {
    generated: Option<GeneratedSecurity>,
    files: Files,
}

impl Security {
    pub fn generate(options: &SecurityOptions, files: Files) -> io::Result<Self> {
        let generated = match options.protocol() {
            SecurityProtocol::Plaintext => None,
            _ => Some(options.generate(files.path()?)?),
        };
        Ok(Self { generated, files })
    }

    /// Returns the name of the client listener.
    pub fn listener(&self) -> &'static str {
        self.generated.as_ref().map_or(SecurityProtocol::Plaintext, GeneratedSecurity::protocol).name()
    }

    /// Returns the node's security configs, followed by `overrides`, which take precedence.
    pub fn beneath(&self, overrides: &[String]) -> Vec<String> {
        self.generated
            .iter()
            .flat_map(GeneratedSecurity::node_overrides)
            .chain(overrides.iter().cloned())
            .collect()
    }

    pub fn scram_records(&self) -> Vec<UserScramCredentialRecord> {
        let users = self.generated.iter().flat_map(GeneratedSecurity::users);
        let records = users.flat_map(|(user, password)| {
            ScramMechanism::ALL.map(|mechanism| {
                let salt = storage::random_id().to_string().into_bytes();
                scram::record(mechanism, user, password.expose(), salt, ScramMechanism::ITERATIONS_MIN)
            })
        });
        records.collect()
    }

    pub fn ca_file(&self) -> Option<PathBuf> {
        self.generated.as_ref()?.ca_file()
    }

    /// Returns the configs of a client, except `bootstrap.servers`. Panics if SASL is enabled without this user.
    pub fn client_configs(&self, user: &str) -> Vec<(String, String)> {
        let configs =
            self.generated.as_ref().map_or(Some(Vec::new()), |generated| generated.client_configs(user));
        configs.unwrap_or_else(|| panic!("the test broker has no user {user}"))
    }

    pub fn write_client_file(
        &self,
        node_id: i32,
        bootstrap_servers: &str,
        user: &str,
    ) -> io::Result<PathBuf> {
        let configs = self.client_configs(user);
        let path = self.files.path()?.join(format!("client-{node_id}-{user}.properties"));
        development::write_client_file(&path, bootstrap_servers, &configs)?;
        Ok(path)
    }
}
