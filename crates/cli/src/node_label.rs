//! Lets `kafka-server-stop` find the running nodes, with their ids and roles.
//!
//! A node holds an empty memory file named `ottla-node:ID:ROLES`, which Linux lists in `/proc/PID/fd`. Unlike a command
//! line, the name has the configs that the node really uses, wherever they came from. Unlike a PID file, it cannot
//! outlive the process.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::{fs, io};

use ottla_server::config::{Roles, ServerConfig};
use rustix::process::Pid;

const PREFIX: &str = "ottla-node:";

/// A running node.
pub struct LabelledNode {
    pub pid: Pid,
    pub id: i32,
    /// The roles as [`role_names`] formats them.
    pub roles: String,
}

/// Labels this process as a node for as long as the result is kept. Does nothing on systems other than Linux.
pub fn publish(config: &ServerConfig) -> Option<OwnedFd> {
    let name = format!("{PREFIX}{}:{}", config.node_id.0, role_names(config.roles));
    #[cfg(target_os = "linux")]
    return rustix::fs::memfd_create(name, rustix::fs::MemfdFlags::CLOEXEC)
        .inspect_err(
            |error| tracing::warn!(%error, "cannot label the process; kafka-server-stop will not find it"),
        )
        .ok();
    #[cfg(not(target_os = "linux"))]
    {
        drop(name);
        None
    }
}

/// Formats roles as a value of `process.roles`.
pub fn role_names(roles: Roles) -> &'static str {
    match (roles.broker, roles.controller) {
        (true, true) => "broker,controller",
        (true, false) => "broker",
        (false, _) => "controller",
    }
}

/// Returns the nodes that this user may inspect: the user's own, or all for root.
pub fn running_nodes() -> io::Result<Vec<LabelledNode>> {
    Ok(fs::read_dir("/proc")?.flatten().filter_map(|process| node_of(&process.path())).collect())
}

fn node_of(process: &Path) -> Option<LabelledNode> {
    let pid = Pid::from_raw(process.file_name()?.to_str()?.parse().ok()?)?;
    fs::read_dir(process.join("fd")).ok()?.flatten().find_map(|descriptor| {
        let target = fs::read_link(descriptor.path()).ok()?;
        let name = target.to_str()?.strip_prefix("/memfd:")?.trim_end_matches(" (deleted)");
        let (id, roles) = name.strip_prefix(PREFIX)?.split_once(':')?;
        Some(LabelledNode { pid, id: id.parse().ok()?, roles: roles.to_owned() })
    })
}
