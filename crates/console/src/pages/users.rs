//! SCRAM users: listing them, setting a password and deleting a credential.

use ottla_auth::ScramMechanism;

use super::propagation::settle;
use crate::controls::form::{Field, Form};
use crate::controls::table::Column::{Actions, Number, Text};
use crate::controls::table::List;
use crate::failure::Failure;
use crate::ui::blocks::Empty;
use crate::ui::cell::{Cell, Tone};
use crate::ui::page::{Button, Page, USERS};
use crate::ui::url::Url;
use crate::visit::{Outcome, Reply, Visit};

/// The number of PBKDF2 iterations of a new credential.
const ITERATIONS: i32 = 8192;

fn mechanism(visit: &Visit) -> Result<ScramMechanism, Failure> {
    ScramMechanism::from_name(visit.params.get("mechanism"))
        .ok_or_else(|| Failure::invalid("Choose a SCRAM mechanism."))
}

/// Returns the iterations of a credential, or `None` if it does not exist.
async fn iterations(
    visit: &Visit,
    user: &str,
    mechanism: ScramMechanism,
) -> ottla_client::Result<Option<i32>> {
    let users = visit.admin().describe_scram_credentials(&[]).await?;
    Ok(users.get(user).and_then(|credentials| credentials.get(&mechanism)).copied())
}

pub async fn list(visit: &Visit) -> Outcome {
    let mut rows = Vec::new();
    for (user, credentials) in visit.admin().describe_scram_credentials(&[]).await? {
        for (mechanism, iterations) in credentials {
            let url = |path| Url::new(path).with("user", &user).with("mechanism", mechanism.name());
            let subject = format!("{} of {user}", mechanism.name());
            rows.push(vec![
                Cell::text(&user),
                Cell::badge(mechanism.name(), Tone::Neutral),
                Cell::count(i64::from(iterations)),
                Cell::default().and_action("Set password", &subject, url("/users/set")).and_action(
                    "Delete",
                    &subject,
                    url("/users/delete"),
                ),
            ]);
        }
    }
    let list =
        List::new(visit, "credential", &[Text("User"), Text("Mechanism"), Number("Iterations"), Actions]);
    let text =
        "The cluster stores only SCRAM users. Those of PLAIN, OAuth and Kerberos are defined elsewhere.";
    let page = Page::of(USERS).button(Button::Primary, "Add user", "/users/set");
    Ok(page.with(list.table(rows, Empty::new("user", "No SCRAM users", text))).into())
}

pub async fn set(visit: &Visit) -> Outcome {
    let mechanisms = ScramMechanism::ALL.into_iter().rev().map(|it| (it.name(), it.name()));
    let form = Form::new(visit, "Set password", "/users")
        .text("This creates the user's credential for the mechanism, or replaces it.")
        .field(Field::text("user", "User").required().half())
        .field(Field::select("mechanism", "Mechanism", mechanisms).half())
        .field(Field::password("password", "Password").required().half())
        .field(Field::password("repeated", "Password again").required().half());
    let change = async {
        let (user, password) = (visit.params.required("user", "User")?, visit.params.get("password"));
        if password != visit.params.get("repeated") {
            return Err(Failure::invalid("The passwords differ."));
        }
        let mechanism = mechanism(visit)?;
        visit.admin().set_scram_credential(user, mechanism, password, ITERATIONS).await?;
        settle(visit, || iterations(visit, user, mechanism), |now| now == Some(ITERATIONS)).await;
        let mut notice = format!("Set the password of {user}.");
        for other in ScramMechanism::ALL.into_iter().filter(|it| *it != mechanism) {
            if matches!(iterations(visit, user, other).await, Ok(Some(_))) {
                notice += &format!(" The one for {} is unchanged, and still works.", other.name());
            }
        }
        Reply::done("/users", notice)
    };
    form.submit(Page::under(USERS, "Set a password"), change).await
}

pub async fn delete(visit: &Visit) -> Outcome {
    let (user, mechanism) = (visit.params.get("user"), mechanism(visit)?);
    let form = Form::new(visit, "Delete credential", "/users")
        .dangerous()
        .text("The user can no longer log in with this mechanism. Ottla closes its connections. ACLs stay.")
        .fact("User", Cell::code(user))
        .fact("Mechanism", Cell::text(mechanism.name()))
        .keep(&["user", "mechanism"]);
    let change = async {
        visit.admin().delete_scram_credential(user, mechanism).await?;
        settle(visit, || iterations(visit, user, mechanism), |now| now.is_none()).await;
        Reply::done("/users", format!("Deleted the {} credential of {user}.", mechanism.name()))
    };
    form.submit(Page::under(USERS, "Delete the credential"), change).await
}
