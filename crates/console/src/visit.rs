//! What a handler receives and returns: the request with its session, and the reply.

use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::http::header::{COOKIE, HeaderMap, HeaderValue};
use axum::http::uri::Authority;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_admin::reach::Reach;
use ottla_admin::utc::Timestamp;
use ottla_auth::Secret;
use ottla_client::Admin;
use ottla_http::Party;
use ottla_model::Millis;
use tokio::sync::OnceCell;

use crate::console::Console;
use crate::failure::Failure;
use crate::health::{self, Checked};
use crate::session::Session;
use crate::ui::page::Page;
use crate::ui::url::Url;

/// The most characters of a notice, which must fit into a cookie.
const NOTICE_CHARS_MAX: usize = 400;

/// A request that has passed the guard.
pub struct Visit {
    pub console: Arc<Console>,
    /// `None` only for a public path.
    pub session: Option<Arc<Session>>,
    /// Whether a form was submitted. Only then may a handler change the cluster.
    pub is_post: bool,
    /// Whether the console is local, and no proxy has forwarded the request.
    pub is_local: bool,
    /// The address of the request's connection.
    pub address: IpAddr,
    pub path: String,
    pub params: Params,
    pub cookies: Cookies,
    /// The CSRF token of this browser, which is also the key of its session.
    pub token: String,
    /// The result of [`Self::health`].
    pub checked: OnceCell<Checked>,
}

impl Visit {
    pub fn session(&self) -> &Arc<Session> {
        self.session.as_ref().expect("the guard admits only public paths without a session")
    }

    /// Returns the key of the visitor's share of places: the user, or else the address.
    pub fn party(&self) -> Party {
        let user = self.session.as_ref().and_then(|session| session.user.as_deref());
        user.map_or(self.address.into(), |user| Party::User(user.into()))
    }

    pub fn admin(&self) -> &Admin {
        &self.session().admin
    }

    /// Returns how long a page waits for figures that it can do without.
    pub fn detail_timeout(&self) -> Duration {
        self.session().detail_timeout()
    }

    /// Checks the cluster, once per request.
    pub async fn health(&self) -> &Checked {
        self.checked.get_or_init(|| self.session().check_health()).await
    }

    /// Returns how far the metadata on this page is confirmed.
    pub async fn reach(&self) -> Reach {
        health::reach(self.health().await)
    }

    pub fn is_read_only(&self) -> bool {
        self.console.config.is_read_only_for(self.is_local)
    }

    /// Fails if the console's mode hides records from this visitor.
    pub fn check_record_access(&self) -> Result<(), Failure> {
        if !self.console.config.hides_records_for(self.is_local) {
            return Ok(());
        }
        let reason = "This console has no login, and other machines can reach it. To show records to everyone who \
                      can, set http.console.mode=read-only or read-write on the node, or pass --read-only or \
                      --read-write to ottla console.";
        Err(Failure::new(StatusCode::FORBIDDEN, "Records are hidden", reason))
    }

    /// Returns whether the form was submitted from its confirmation page.
    pub fn is_confirmed(&self) -> bool {
        self.is_post && self.params.has("confirmed")
    }

    /// Returns the path and the fields of this request.
    pub fn url(&self) -> Url {
        self.params.fields.iter().fold(Url::new(&self.path), |url, (name, value)| url.with(name, value))
    }
}

/// The parameters of a request.
pub struct Params {
    /// Those in the path, which take precedence.
    pub captures: Vec<(String, String)>,
    /// The query of a GET, or the form of a POST.
    pub fields: Vec<(String, String)>,
}

impl Params {
    pub fn all<'a>(&'a self, name: &str) -> Vec<&'a str> {
        let pairs = self.captures.iter().chain(&self.fields);
        pairs.filter(|(key, _)| key == name).map(|(_, value)| value.as_str()).collect()
    }

    pub fn find(&self, name: &str) -> Option<&str> {
        self.all(name).first().copied()
    }

    /// Returns a parameter as it was sent, or an empty string.
    pub fn get(&self, name: &str) -> &str {
        self.find(name).unwrap_or_default()
    }

    pub fn has(&self, name: &str) -> bool {
        !self.get(name).is_empty()
    }

    /// Returns a parameter without surrounding whitespace. `label` names it in the error if it is blank.
    pub fn required(&self, name: &str, label: &str) -> Result<&str, Failure> {
        Some(self.get(name).trim()).filter(|text| !text.is_empty()).ok_or_else(|| Failure::missing(label))
    }

    /// Parses a number, or returns `None` if the parameter is blank.
    pub fn number<T: FromStr>(&self, name: &str, label: &str) -> Result<Option<T>, Failure> {
        match self.get(name).trim() {
            "" => Ok(None),
            text => text.parse().map(Some).map_err(|_| {
                Failure::invalid(format!("{label}: {} is not a valid number.", ottla_auth::quote(text)))
            }),
        }
    }

    pub fn required_number<T: FromStr>(&self, name: &str, label: &str) -> Result<T, Failure> {
        self.number(name, label)?.ok_or_else(|| Failure::missing(label))
    }

    /// Parses a time as the commands do.
    pub fn time(&self, name: &str) -> Result<Millis, Failure> {
        let time: Timestamp = self.required(name, "Time")?.parse().map_err(Failure::invalid)?;
        // Negative times have special meanings in ListOffsets.
        Ok(Millis(time.0.max(0)))
    }

    /// Parses a text area with one `name=value` per line.
    pub fn pairs(&self, name: &str, label: &str) -> Result<Vec<(String, String)>, Failure> {
        let lines = (1..).zip(self.get(name).lines()).filter(|(_, line)| !line.trim().is_empty());
        let pairs = lines.map(|(number, line)| match line.split_once('=') {
            Some((name, value)) => Ok((name.trim().to_owned(), value.trim().to_owned())),
            None => Err(Failure::invalid(format!("{label}, line {number}: expected name=value."))),
        });
        pairs.collect()
    }
}

/// The console's two cookies: a random id of the browser, and a notice for the page after a redirect.
pub struct Cookies {
    pub id: Secret,
    pub notice: String,
    pub is_https: bool,
    /// Whether `id` was generated for this request.
    is_new: bool,
    prefix: String,
}

impl Cookies {
    pub fn read(headers: &HeaderMap, host: &Authority, is_https: bool) -> Self {
        // Browsers share cookies between ports, so the port keeps two consoles on one host apart.
        let prefix =
            format!("{}ottla-{}", if is_https { "__Host-" } else { "" }, host.port_u16().unwrap_or(0));
        let find = |name: &str| {
            let lines = headers.get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
            let mut cookies = lines.flat_map(|line| line.split(';'));
            cookies.find_map(|cookie| cookie.trim().strip_prefix(&prefix)?.strip_prefix(name))
        };
        let id = find("-id=").filter(|id| !id.is_empty()).map(Secret::from);
        let notice =
            find("-notice=").and_then(|text| String::from_utf8(URL_SAFE_NO_PAD.decode(text).ok()?).ok());
        Self {
            is_new: id.is_none(),
            id: id.unwrap_or_else(Self::new_id),
            notice: notice.unwrap_or_default(),
            is_https,
            prefix,
        }
    }

    pub fn new_id() -> Secret {
        URL_SAFE_NO_PAD.encode(ottla_login::random_bytes::<32>()).into()
    }

    pub fn with_id(&self, id: &Secret) -> HeaderValue {
        self.set("id", id.expose(), "")
    }

    pub fn with_notice(&self, notice: &str) -> HeaderValue {
        let notice: String = notice.chars().take(NOTICE_CHARS_MAX).collect();
        self.set("notice", &URL_SAFE_NO_PAD.encode(notice), "; Max-Age=60")
    }

    /// Returns the cookies to send with a page, which may contain the CSRF token and has shown the notice.
    pub fn after_page(&self) -> impl Iterator<Item = HeaderValue> {
        let id = self.is_new.then(|| self.with_id(&self.id));
        id.into_iter().chain((!self.notice.is_empty()).then(|| self.set("notice", "", "; Max-Age=0")))
    }

    /// `SameSite=Strict` would show the login page to a person who follows a link from another site.
    fn set(&self, name: &str, value: &str, expiry: &str) -> HeaderValue {
        let secure = if self.is_https { "; Secure" } else { "" };
        let cookie =
            format!("{}-{name}={value}; Path=/; HttpOnly; SameSite=Lax{secure}{expiry}", self.prefix);
        cookie.try_into().expect("base64 is valid in a header")
    }
}

/// The result of a handler.
pub type Outcome = Result<Reply, Failure>;

pub enum Reply {
    Page(Box<Page>),
    /// A redirect to a page that then shows `notice`.
    Redirect {
        to: String,
        notice: String,
    },
    Other(Response),
}

impl Reply {
    /// Reports a completed change on another page.
    pub fn done(to: impl Into<String>, notice: impl Into<String>) -> Outcome {
        Ok(Self::Redirect { to: to.into(), notice: notice.into() })
    }
}

impl From<Page> for Reply {
    fn from(page: Page) -> Self {
        Self::Page(Box::new(page))
    }
}
