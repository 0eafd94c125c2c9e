//! The start command of `--peer`, and its placeholders.

use anyhow::{Context, Result};

/// Accepts a command only if it passes the port to the broker, so that the load never reaches another one.
pub fn parse_command(command: &str) -> Result<String, &'static str> {
    let has_port = command.contains("{port}") || command.contains("{config}");
    has_port.then(|| command.to_owned()).ok_or("the command must contain {port} or {config}")
}

/// Replaces each placeholder by its value, quoted for the shell. Other braces, as in `${HOME}`, are left to the shell.
pub fn expand(command: &str, values: &[(&str, String)]) -> Result<String> {
    let mut pieces = command.split('{');
    let mut expanded = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let placeholder =
            piece.split_once('}').filter(|_| !expanded.ends_with('$')).and_then(|(name, rest)| {
                values.iter().find(|(known, _)| *known == name).map(|(_, value)| (value, rest))
            });
        expanded += &match placeholder {
            Some((value, rest)) => {
                format!("{}{rest}", shlex::try_quote(value).with_context(|| format!("quote {value:?}"))?)
            }
            None => format!("{{{piece}"),
        };
    }
    Ok(expanded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_reach_the_program_as_single_arguments() {
        let dir = "/tmp/it's {port}; $(exit 1)";
        let values = [("dir", dir.to_owned()), ("port", "7".to_owned())];
        let command = expand("port=8; printf '%s\\n' --dir={dir} {port} ${port} {other}", &values).unwrap();
        let output = std::process::Command::new("sh").args(["-c", &command]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("--dir={dir}\n7\n8\n{{other}}\n"));
    }

    #[test]
    fn command_without_a_port_is_rejected() {
        assert!(parse_command("broker --data {dir}").is_err());
    }
}
