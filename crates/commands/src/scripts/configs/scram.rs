//! The SCRAM credentials of users.

use ottla_client::admin::ScramMechanism;
use ottla_client::blocking::block_on;
use ottla_client::{Admin, Error};
use ottla_model::ErrorCode;

use super::{Changes, Done, invalid};

/// Returns whether a config name stands for a credential.
pub fn is_credential(name: &str) -> bool {
    ScramMechanism::from_name(name).is_some()
}

/// Prints the credentials of the named users, or of all.
pub fn describe(admin: &Admin, users: &[String]) -> Done {
    let users: Vec<_> = users.iter().map(String::as_str).collect();
    for (user, credentials) in block_on(admin.describe_scram_credentials(&users))? {
        let shown =
            credentials.iter().map(|(mechanism, count)| format!("{}=iterations={count}", mechanism.name()));
        let shown = shown.collect::<Vec<_>>().join(", ");
        println!("SCRAM credential configs for user-principal '{user}' are {shown}");
    }
    Ok(())
}

/// Sets or deletes one credential. All names in `changes` must be those of credentials.
pub fn alter(admin: &Admin, user: &str, changes: &Changes) -> Done {
    let mut requested = Vec::new();
    for (name, value) in &changes.set {
        if let Some(mechanism) = ScramMechanism::from_name(name) {
            requested.push((mechanism, Some(parse(mechanism, value)?)));
        }
    }
    requested.extend(changes.delete.iter().filter_map(|name| Some((ScramMechanism::from_name(name)?, None))));
    Ok(match requested[..] {
        [] => Ok(()),
        [(mechanism, None)] => block_on(admin.delete_scram_credential(user, mechanism)),
        [(mechanism, Some((iterations, password)))] => {
            block_on(admin.set_scram_credential(user, mechanism, password, iterations))
        }
        // The controller's response to Apache Kafka's tool, which sends all changes in one request.
        _ => {
            let message = "A user credential cannot be altered twice in the same request";
            Err(Error::broker(ErrorCode::DuplicateResource, Some(message)))
        }
    }?)
}

/// Parses `iterations=N,password=TEXT`, in which the first part is optional.
fn parse(mechanism: ScramMechanism, text: &str) -> Done<(i32, &str)> {
    let (name, min) = (mechanism.name(), ScramMechanism::ITERATIONS_MIN);
    let (count, rest) =
        text.strip_prefix("iterations=").and_then(|rest| rest.split_once(',')).unwrap_or(("-1", text));
    match (count.parse(), rest.strip_prefix("password=")) {
        (Ok(-1), Some(password)) => Ok((min, password)),
        (Ok(count), Some(password)) if count >= min => Ok((count, password)),
        (Ok(count), Some(_)) => {
            invalid(format!("Iterations {count} is less than the minimum {min} required for {name}"))
        }
        _ => invalid(format!("Invalid credential property {name}: expected [iterations=N,password=TEXT]")),
    }
}
