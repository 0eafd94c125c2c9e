//! The commands that serve HTTP for any cluster.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use anyhow::{Context, Result};
use ottla_e2e::node::Node;
use ottla_e2e::{artifacts, process};

/// `ottla console` or `ottla registry`, which is killed when this is dropped.
pub struct Standalone {
    child: Child,
    pub url: String,
}

impl Standalone {
    /// Starts the command `name` for `node`, on a free port.
    pub fn start(name: &str, node: &Node) -> Result<Self> {
        let mut command = process::bound(&artifacts::ottla_binary()?.to_string_lossy());
        command.args([name, "--listen", "127.0.0.1:0", "-b", &node.bootstrap()]).stdout(Stdio::piped());
        let mut started = Self { child: process::spawn(command)?, url: String::new() };
        let stdout = started.child.stdout.take().context("read the URL")?;
        started.url = BufReader::new(stdout).lines().next().context("the command prints no URL")??;
        Ok(started)
    }
}

impl Drop for Standalone {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
