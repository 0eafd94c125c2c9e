//! The environment variables that select krb5.conf, the keytab and the ticket cache.
//!
//! The Kerberos library takes them from the process's environment, which safe Rust cannot change. If they differ from
//! the configs, the settings fail with the values to set. A program can then execute itself again with those.

use std::env;
use std::os::unix::process::CommandExt;
use std::process::Command;

use parking_lot::Mutex;

use crate::ConfigError;

/// The variable that lists the variables set by earlier restarts. Each is set once, so restarts end.
const SET_BY_RESTART: &str = "OTTLA_KERBEROS_VARIABLES";

pub type Variables = Vec<(&'static str, String)>;

/// The latest error that a restart would fix, and the variables for it.
static PENDING: Mutex<Option<(String, Variables)>> = Mutex::new(None);

/// Checks that the environment has the `required` values. A restart sets the `preferred` ones too.
pub fn require(required: Variables, preferred: Variables) -> Result<(), ConfigError> {
    let file = |value: &str| value.strip_prefix("FILE:").unwrap_or(value).to_owned();
    let differs = |(name, value): &(&str, String)| match env::var(name) {
        Ok(current) => file(&current) != file(value),
        Err(_) => (*name, value.as_str()) != ("KRB5_CONFIG", "/etc/krb5.conf"),
    };
    let mut missing: Variables = required.into_iter().filter(differs).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let earlier = env::var(SET_BY_RESTART).unwrap_or_default();
    let was_set = |name: &str| earlier.split(',').any(|set| set == name);
    if let Some((name, value)) = missing.iter().find(|(name, _)| was_set(name)) {
        let other = env::var(name).unwrap_or_default();
        let problem = format!(
            "a process has one {name}, but the configs name {other} and {value}; merge keytabs with ktutil"
        );
        return Err(ConfigError::new("GSSAPI", problem));
    }
    missing.extend(preferred.into_iter().filter(|(name, _)| !was_set(name)));
    let assignments: Vec<_> = missing.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let problem =
        format!("the Kerberos library reads these settings from the environment: {}", assignments.join(" "));
    let error = ConfigError::new("GSSAPI", problem);
    *PENDING.lock() = Some((error.to_string(), missing));
    Err(error)
}

/// Executes the program again, with the same arguments, if `error` says that Kerberos needs other environment
/// variables. Otherwise, or if that fails, it returns. Call it with the text of an error that ends the program.
pub fn restart_if_kerberos_requires(error: &str) {
    let Some((_, variables)) = PENDING.lock().take_if(|(pending, _)| error.contains(&**pending)) else {
        return;
    };
    let (Ok(program), mut arguments) = (env::current_exe(), env::args_os()) else { return };
    let mut names = env::var(SET_BY_RESTART).unwrap_or_default();
    names.extend(variables.iter().flat_map(|(name, _)| [name, ","]));
    let mut command = Command::new(program);
    // The name selects the script that the binary stands in for.
    command.arg0(arguments.next().unwrap_or_default());
    let error = command.args(arguments).envs(variables).env(SET_BY_RESTART, names).exec();
    tracing::warn!(%error, "cannot restart with the environment for Kerberos");
}
