//! Logging in with Kafka credentials, and logging out. The brokers verify the credentials; the console stores none but
//! those inside a session's client.

use askama::Template;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect};
use ottla_admin::login::{Credentials, InvalidCredentials, LoginFailure, OAUTHBEARER};
use ottla_auth::Secret;
use tracing::info;

use crate::assets;
use crate::config::Identity;
use crate::failure::Failure;
use crate::session::Session;
use crate::ui::page::Page;
use crate::visit::{Cookies, Outcome, Reply, Visit};

#[derive(Template)]
#[template(path = "login.html")]
struct LoginForm<'a> {
    token: &'a str,
    next: &'a str,
    user: &'a str,
    /// Each mechanism, and whether it is selected.
    mechanisms: Vec<(&'static str, bool)>,
    error: &'a str,
    is_unencrypted: bool,
    version: u64,
}

pub async fn log_in(visit: &Visit) -> Outcome {
    let (config, params) = (&visit.console.config, &visit.params);
    // A browser takes `//host` and `/\host` for another site, and drops tabs and newlines first.
    let is_own = |next: &&str| {
        next.starts_with('/')
            && !next.starts_with("//")
            && next.bytes().all(|it| it.is_ascii_graphic() && it != b'\\')
    };
    let next = params.find("next").filter(is_own).unwrap_or("/");
    let Identity::Login(mechanisms) = &config.identity else { return Reply::done(next, "") };
    let chosen = mechanisms.iter().copied().find(|name| *name == params.get("mechanism"));
    let (status, error) = match visit.is_post {
        false if visit.session.is_some() => return Reply::done(next, ""),
        false => (StatusCode::OK, String::new()),
        true => match open_session(visit, chosen).await {
            Ok(id) => {
                let cookie = [(header::SET_COOKIE, visit.cookies.with_id(&id))];
                return Ok(Reply::Other((cookie, Redirect::to(next)).into_response()));
            }
            Err(failure) => (failure.status, failure.message),
        },
    };
    let form = LoginForm {
        token: &visit.token,
        next,
        user: params.get("user"),
        mechanisms: mechanisms.iter().map(|name| (*name, Some(*name) == chosen)).collect(),
        error: &error,
        is_unencrypted: !visit.cookies.is_https && !visit.is_local,
        version: *assets::VERSION,
    };
    Ok(Page::bare("Log in").with(form).status(status).into())
}

/// Verifies the credentials and returns the browser's new id. An id from before the login is never given a session.
async fn open_session(visit: &Visit, mechanism: Option<&'static str>) -> Result<Secret, Failure> {
    let console = &visit.console;
    let mechanism = mechanism.ok_or_else(|| Failure::invalid("Choose one of the offered mechanisms."))?;
    let credentials = match (visit.params.get("user").trim(), visit.params.get("password")) {
        (_, token) if mechanism == OAUTHBEARER => Credentials::token(token),
        (user, password) => Credentials::password(user, password),
    };
    let credentials = credentials.map_err(|invalid| match invalid {
        InvalidCredentials::Incomplete => Failure::invalid("Enter a user name and a password, or a token."),
        InvalidCredentials::TooLong => Failure::invalid("A password may have 16 KiB, and a token 120 KiB."),
    })?;
    if credentials.has_expired() {
        return Err(Failure::new(StatusCode::FORBIDDEN, "Login failed", "The token has expired."));
    }
    let (user, address) = (credentials.user(), visit.address);
    let _place = console.logins.acquire(address, user).await;
    let mut verified = Err(LoginFailure::Rejected);
    for route in console
        .config
        .routes
        .of(mechanism, &console.config.client)
        .iter()
        .filter(|it| credentials.may_use(it))
    {
        let verify = async {
            let config = credentials.client_config(
                &route.client,
                mechanism,
                console.config.limits.session_lifetime,
            )?;
            let session =
                Session::new(Some(user.to_owned()), &config, &console.config.addresses.origin(address))?;
            session.admin.metadata().await.map(|_| session)
        };
        verified = verify.await.map_err(|error| console.failed_logins.record(&credentials, address, &error));
        if !matches!(verified, Err(LoginFailure::Rejected)) {
            break;
        }
    }
    let session = verified.map_err(describe)?;
    let id = Cookies::new_id();
    console.sessions.end(&visit.token);
    console.sessions.add(&console.sessions.token(&id), session)?;
    info!("{} logged in to the console from {address}", ottla_auth::quote(user));
    Ok(id)
}

fn describe(failure: LoginFailure) -> Failure {
    let (status, message) = match failure {
        LoginFailure::Rejected => {
            (StatusCode::FORBIDDEN, "The login failed. Check the credentials and the mechanism.")
        }
        LoginFailure::Unavailable => {
            (StatusCode::GATEWAY_TIMEOUT, "The cluster does not respond. The console's log has the cause.")
        }
        LoginFailure::Handshake => (
            StatusCode::SERVICE_UNAVAILABLE,
            "The console's TLS handshake with the cluster fails. Its log has the cause.",
        ),
        LoginFailure::Misconfigured => {
            (StatusCode::BAD_GATEWAY, "The console cannot connect to the cluster. Its log has the cause.")
        }
    };
    Failure::new(status, "Login failed", message)
}

pub async fn log_out(visit: &Visit) -> Outcome {
    if visit.is_post {
        visit.console.sessions.end(&visit.token);
    }
    Reply::done("/login", "")
}
