//! Takes the root level from `log4j2.properties`, which Strimzi changes without a restart.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_model::{properties, text};
use ottla_runtime::log_levels::{self, LEVELS, ROOT};
use tracing::warn;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Applies the file's level, and returns the task that applies later changes.
pub fn follow(file: PathBuf) -> impl Future<Output = ()> {
    let mut applied = None;
    let mut apply = move || {
        let level = read(&file);
        // A level that a client has set stays until the file's level changes.
        if applied.as_ref() != Some(&level) {
            match applied.insert(level) {
                Ok(level) => log_levels::set(ROOT, Some(level)),
                Err(cause) => warn!("keeping the log level: {}: {cause}", file.display()),
            }
        }
    };
    apply();
    async move {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            apply();
        }
    }
}

fn read(file: &Path) -> Result<&'static str, String> {
    root_level(&text::decode(&std::fs::read(file).map_err(|error| error.to_string())?))
}

pub fn root_level(text: &str) -> Result<&'static str, String> {
    let properties = properties::parse(text).map_err(|error| error.to_string())?;
    let get = |name: &str| Some(properties.iter().rfind(|it| it.name == name)?.value.as_str());
    let written = get("rootLogger.level").or_else(|| get("rootLogger")?.split(',').next());
    let written = written.ok_or("rootLogger.level is not set")?.trim();
    let look_up = |lookup: &str| {
        let (name, default) = lookup.split_once(":-").map_or((lookup, None), |(name, it)| (name, Some(it)));
        let variable = name.strip_prefix("env:").and_then(|name| std::env::var(name).ok());
        variable.or_else(|| get(&format!("property.{name}")).or(default).map(str::to_owned))
    };
    let lookup = written.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    let level = lookup.and_then(look_up).unwrap_or_else(|| written.to_owned());
    match level.trim().to_ascii_uppercase().as_str() {
        "ALL" => Ok("TRACE"),
        "OFF" => Ok("OFF"),
        level => {
            LEVELS.into_iter().find(|it| *it == level).ok_or_else(|| format!("{written} is not a level"))
        }
    }
}
