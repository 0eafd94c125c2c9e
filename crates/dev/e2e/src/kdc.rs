//! MIT Kerberos' KDC on loopback, with its own directory and krb5.conf.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::node::{READY_LIMIT, free_ports};
use crate::tier::{self, Need};
use crate::{artifacts, cluster, process};

pub const REALM: &str = "OTTLA.TEST";

/// A running KDC; killed and removed on drop.
pub struct Kdc {
    home: TempDir,
    child: Option<Child>,
}

impl Kdc {
    pub fn start() -> Result<Kdc> {
        tier::require(Need::Kerberos)?;
        let mut kdc = Kdc { home: tempfile::Builder::new().prefix("ottla-e2e-kdc-").tempdir()?, child: None };
        let ([address], home) = (free_ports()?, kdc.home.path().display());
        let config = format!(
            "[libdefaults]
default_realm = {REALM}
default_ccache_name = FILE:{home}/ccache
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
rdns = false
udp_preference_limit = 1
[realms]
{REALM} = {{
    kdc = {address}
    kdc_listen = {address}
    kdc_tcp_listen = {address}
    database_name = {home}/principal
    key_stash_file = {home}/stash
}}
[logging]
default = STDERR
"
        );
        fs::write(kdc.config(), config).context("write krb5.conf")?;
        artifacts::run(kdc.command("kdb5_util").args(["create", "-s", "-P", "master-secret"]))?;
        let log = kdc.home.path().join("kdc.log");
        let mut command = kdc.command("krb5kdc");
        command.arg("-n").stderr(File::create(&log)?);
        kdc.child = Some(process::spawn(command)?);
        let deadline = Instant::now() + READY_LIMIT;
        while TcpStream::connect(address).is_err() {
            ensure!(Instant::now() < deadline, "the KDC does not listen: {}", fs::read_to_string(&log)?);
            cluster::pause();
        }
        Ok(kdc)
    }

    /// Returns the JVM option that selects this KDC. Ottla reads it from `KAFKA_OPTS`.
    pub fn jvm_option(&self) -> String {
        format!("-Djava.security.krb5.conf={}", self.config().display())
    }

    /// Creates a principal, or replaces its keys, and returns a JAAS entry that logs in with a keytab of the new keys.
    pub fn enroll(&self, principal: &str) -> Result<String> {
        let keytab = tempfile::tempdir_in(self.home.path())?.keep().join("keytab");
        // kadmin.local exits with 0 after a query that failed, such as the creation of an existing principal.
        for query in
            [format!("addprinc -randkey {principal}"), format!("ktadd -k {} {principal}", keytab.display())]
        {
            artifacts::run(self.command("kadmin.local").args(["-p", "tester", "-q", &query]))?;
        }
        ensure!(keytab.is_file(), "kadmin.local wrote no keytab for {principal}");
        Ok(format!(
            "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab=\"{}\" \
             principal=\"{principal}@{REALM}\";",
            keytab.display()
        ))
    }

    fn config(&self) -> PathBuf {
        self.home.path().join("krb5.conf")
    }

    fn command(&self, program: &str) -> Command {
        // Debian installs these programs outside the PATH of ordinary users.
        let mut command = process::bound(&format!("/usr/sbin/{program}"));
        command.env("KRB5_CONFIG", self.config()).env("KRB5_KDC_PROFILE", self.config());
        command
    }
}

impl Drop for Kdc {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
