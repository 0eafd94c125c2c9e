//! The checks that every request passes before its handler, and the security headers of every response.
//!
//! In order: the `Host` header, against DNS rebinding; the method; for a POST its origin and its CSRF token; the
//! session; and the read-only mode. Handlers change the cluster only for a POST, so this is the one place that enforces
//! that mode.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::http::{Method, StatusCode};
use axum::response::{Html, IntoResponse, Redirect, Response};
use futures_util::future::BoxFuture;
use ottla_auth::Secret;
use ottla_http::Peer;
use ottla_http::origin::{header_text, is_cross_origin, is_forwarded, own_host};
use tokio::time::timeout;

use crate::config::Identity;
use crate::console::Console;
use crate::failure::Failure;
use crate::sampling;
use crate::ui::page::{Page, Section};
use crate::ui::url::Url;
use crate::visit::{Cookies, Outcome, Params, Reply, Visit};

/// The most bytes of a form.
const FORM_BYTES_MAX: usize = 4 << 20;
/// The most fields of a form.
const FIELDS_MAX: usize = 100;
/// The longest string of the Kafka protocol. A broker closes the connection of a request that has a longer one.
const FIELD_BYTES_MAX: usize = i16::MAX as usize;
/// A request ends after this many times `default.api.timeout.ms`.
const API_TIMEOUTS_MAX: u32 = 9;

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "strict-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The access rule of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Needs no session, and does not change the cluster.
    Public,
    /// Needs a session, and accepts no POST.
    View,
    /// Needs a session. GET shows a form, and POST changes the cluster.
    Change,
}

/// The function that serves a path.
pub type Handler = for<'a> fn(&'a Visit) -> BoxFuture<'a, Outcome>;

/// Serves one request. `captures` are the parameters in its path.
pub async fn serve(
    console: Arc<Console>,
    access: Access,
    handler: Handler,
    captures: Vec<(String, String)>,
    request: Request,
) -> Response {
    let mut response = match read(console, captures, request).await {
        Ok((mut visit, headers)) => {
            let outcome = admit(&mut visit, access, handler, &headers).await;
            respond(&visit, outcome)
        }
        Err(rejection) => rejection.into_response(),
    };
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Checks the host and parses the request. A rejection is plain text, so that a foreign site learns nothing from it.
async fn read(
    console: Arc<Console>,
    captures: Vec<(String, String)>,
    request: Request,
) -> Result<(Visit, HeaderMap), (StatusCode, &'static str)> {
    let (head, body) = request.into_parts();
    let Some(host) = own_host(&head.headers, &console.config.hosts) else {
        let reason = "The console does not know this host name. Add it to http.console.hosts, or to --host of \
                      `ottla console`.\n";
        return Err((StatusCode::MISDIRECTED_REQUEST, reason));
    };
    if ![Method::GET, Method::HEAD, Method::POST].contains(&head.method) {
        return Err((StatusCode::METHOD_NOT_ALLOWED, "The console accepts only GET, HEAD and POST.\n"));
    }
    let is_post = head.method == Method::POST;
    let body = axum::body::to_bytes(body, FORM_BYTES_MAX).await;
    let body = body.map_err(|_| (StatusCode::PAYLOAD_TOO_LARGE, "The form is larger than 4 MiB.\n"))?;
    // A POST takes nothing from the query, which the author of a link chooses.
    let query = head.uri.query().unwrap_or_default();
    let encoded = if is_post { &body[..] } else { query.as_bytes() };
    let fields: Vec<_> = form_urlencoded::parse(encoded).into_owned().take(FIELDS_MAX + 1).collect();
    if fields.len() > FIELDS_MAX {
        return Err((StatusCode::BAD_REQUEST, "The request has more than 100 fields.\n"));
    }
    let is_https = console.config.is_https || header_text(&head.headers, "x-forwarded-proto") == "https";
    let cookies = Cookies::read(&head.headers, &host, is_https);
    let visit = Visit {
        is_local: console.config.is_local() && !is_forwarded(&host, &head.headers),
        token: console.sessions.token(&cookies.id),
        console,
        session: None,
        is_post,
        address: Peer::address_of(&head.extensions),
        path: head.uri.path().to_owned(),
        params: Params { captures, fields },
        cookies,
        checked: Default::default(),
    };
    Ok((visit, head.headers))
}

async fn admit(visit: &mut Visit, access: Access, handler: Handler, headers: &HeaderMap) -> Outcome {
    let console = visit.console.clone();
    let is_shared = console.config.identity == Identity::Shared;
    if !is_shared {
        visit.session = console.sessions.find(&visit.token);
    }
    if visit.is_post {
        if access == Access::View {
            return Err(Failure::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "Not allowed",
                "This page accepts no form.",
            ));
        }
        if is_cross_origin(headers) || Secret::from(visit.params.get("csrf")) != Secret::from(&*visit.token) {
            let reason =
                "The form has expired or came from another site. Nothing was changed. Open it again.";
            return Err(Failure::new(StatusCode::FORBIDDEN, "Form rejected", reason));
        }
    }
    if access == Access::Public {
        return handler(visit).await;
    }
    let origin = console.config.addresses.origin(visit.address);
    visit.session = match visit.session.take() {
        _ if is_shared => Some(console.sessions.shared(&console.config.client, &origin)?),
        Some(session) => console.sessions.at_origin(&visit.token, session, &origin)?,
        None => None,
    };
    let Some(session) = visit.session.clone() else { return Ok(to_login(visit)) };
    if visit.is_post && visit.is_read_only() {
        return Err(Failure::new(
            StatusCode::FORBIDDEN,
            "Read-only",
            "This console is read-only. Nothing was changed.",
        ));
    }
    check_lengths(visit)?;
    let limit: Duration = session.admin.client().api_timeout() * API_TIMEOUTS_MAX;
    let work = async {
        let _permit = console.pages.acquire(&visit.party()).await;
        if !is_shared && (visit.is_post || session.is_verification_due()) {
            session.verify().await?;
        }
        let outcome = handler(visit).await;
        let is_page = !matches!(outcome, Ok(Reply::Redirect { .. } | Reply::Other(_)));
        // The layout warns of a cluster with problems. A page that has never reached the cluster says so itself.
        if is_page && (outcome.is_ok() || !session.admin.client().metadata().brokers.is_empty()) {
            visit.health().await;
        }
        outcome
    };
    let outcome =
        timeout(limit, work).await.unwrap_or_else(|_| Err(Failure::timed_out(limit, visit.is_post)));
    match outcome {
        // The password has changed, or the token has expired.
        Err(failure) if failure.is_authentication && !is_shared => {
            console.sessions.end(&visit.token);
            Ok(to_login(visit))
        }
        outcome => {
            // Starting after the page keeps the first sample from delaying it.
            sampling::start_sampling(&console, &session);
            outcome
        }
    }
}

/// Rejects a field that is too long for a request. A record, a schema and the plan of a reset are not sent as strings.
fn check_lengths(visit: &Visit) -> Result<(), Failure> {
    let is_exempt = |name: &str| name == "plan" || (&*visit.path, name) == ("/schema/register", "schema");
    let is_long = |(name, value): &&(String, String)| value.len() > FIELD_BYTES_MAX && !is_exempt(name);
    let fields = visit.params.fields.iter().filter(|_| !visit.path.ends_with("/produce"));
    match visit.params.captures.iter().chain(fields).find(is_long) {
        Some((name, _)) => {
            let name = ottla_auth::quote(name);
            Err(Failure::invalid(format!("The field {name} is longer than {FIELD_BYTES_MAX} bytes.")))
        }
        None => Ok(()),
    }
}

fn to_login(visit: &Visit) -> Reply {
    let next = if visit.is_post { "/".to_owned() } else { visit.url().into() };
    Reply::Redirect { to: Url::new("/login").with("next", next).into(), notice: String::new() }
}

fn respond(visit: &Visit, outcome: Outcome) -> Response {
    let mut cookies = Vec::new();
    let mut response = match outcome.unwrap_or_else(|failure| failure_page(&failure, visit).into()) {
        Reply::Page(page) => {
            cookies.extend(visit.cookies.after_page());
            match visit.console.count_unsent(&visit.party(), page.render(visit).into()) {
                Ok(html) => (page.status, Html(html)).into_response(),
                Err(busy) => (busy.status, Html(failure_page(&busy, visit).render(visit))).into_response(),
            }
        }
        Reply::Redirect { to, notice } => {
            cookies.extend((!notice.is_empty()).then(|| visit.cookies.with_notice(&notice)));
            Redirect::to(&to).into_response()
        }
        Reply::Other(response) => response,
    };
    for cookie in cookies {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    response
}

/// Returns the page that shows only `failure`.
fn failure_page(failure: &Failure, visit: &Visit) -> Page {
    let is_anonymous = visit.session.is_none();
    let page = if is_anonymous {
        Page::bare(failure.title)
    } else {
        Page::untitled(Section::of(&visit.path), failure.title)
    };
    page.with(failure.block().link("Go to the overview", "/")).status(failure.status)
}
