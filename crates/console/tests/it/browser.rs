//! A stand-in for a browser: it keeps cookies, submits the forms that it receives, and reads text out of pages.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, BodyDataStream};
use axum::http::{HeaderMap, Request, Response};
use futures_util::StreamExt;
use ottla_client::admin::NewTopic;
use ottla_client::{Admin, ClientConfig, Producer, Record};
use ottla_console::ConsoleConfig;
use ottla_poll::until_async;
use ottla_testing::{TestBroker, TestBrokerBuilder};
use tower_service::Service;

pub type Fields<'a> = &'a [(&'a str, &'a str)];

/// A broker, with clients that have all rights.
pub struct World {
    pub broker: TestBroker,
    pub client: ClientConfig,
    pub admin: Admin,
    pub producer: Producer,
}

impl World {
    pub async fn start() -> Self {
        Self::of(TestBroker::builder()).await
    }

    pub async fn of(builder: TestBrokerBuilder) -> Self {
        let broker = builder.start().await;
        let client = ClientConfig::from_pairs(broker.client_configs()).unwrap();
        Self {
            admin: Admin::new(&client).unwrap(),
            producer: Producer::new(&client).unwrap(),
            client,
            broker,
        }
    }

    pub async fn topic(&self, name: &str, partitions: i32) {
        let configs = vec![("retention.ms".into(), "-1".into())];
        let topic =
            NewTopic { name: name.into(), partitions: Some(partitions), configs, ..Default::default() };
        self.admin.create_topic(&topic).await.unwrap();
    }

    pub async fn send(&self, record: Record<'_>) {
        self.producer.send(record).await.unwrap().await.unwrap();
    }

    /// Opens a console whose client config has the credentials of `admin`.
    pub fn console(&self, configure: impl FnOnce(&mut ConsoleConfig)) -> Browser {
        Browser::of(&self.client, configure)
    }
}

pub struct Browser {
    router: Router,
    pub cookies: BTreeMap<String, String>,
}

pub struct Page {
    pub status: u16,
    pub headers: HeaderMap,
    pub html: String,
}

impl Browser {
    pub fn of(client: &ClientConfig, configure: impl FnOnce(&mut ConsoleConfig)) -> Self {
        let client = client.clone().with("default.api.timeout.ms", 200_000).unwrap();
        let mut config = ConsoleConfig::new(client, [127, 0, 0, 1].into());
        config.limits.sample_interval = Duration::from_secs(3600);
        configure(&mut config);
        Self { router: ottla_console::router(config), cookies: BTreeMap::new() }
    }

    /// Returns another browser for the same console.
    pub fn other(&self) -> Self {
        Self { router: self.router.clone(), cookies: BTreeMap::new() }
    }

    async fn call(&mut self, method: &str, url: &str, headers: Fields<'_>, body: String) -> Response<Body> {
        let cookies: Vec<_> = self.cookies.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let mut all = BTreeMap::from([("host", "localhost:9404".to_owned()), ("cookie", cookies.join("; "))]);
        all.extend(headers.iter().map(|(name, value)| (*name, (*value).to_owned())));
        let request = all
            .iter()
            .fold(Request::builder().method(method).uri(url), |it, (name, value)| it.header(*name, value));
        let Ok(response) = self.router.call(request.body(Body::from(body)).unwrap()).await;
        for cookie in response.headers().get_all("set-cookie") {
            let (name, value) = cookie.to_str().unwrap().split(';').next().unwrap().split_once('=').unwrap();
            self.cookies.insert(name.to_owned(), value.to_owned());
        }
        response
    }

    /// Sends one request, and does not follow a redirect.
    pub async fn send(&mut self, method: &str, url: &str, headers: Fields<'_>, form: Fields<'_>) -> Page {
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        let (head, body) = self.call(method, url, headers, body).await.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        Page {
            status: head.status.as_u16(),
            headers: head.headers,
            html: String::from_utf8_lossy(&body).into(),
        }
    }

    async fn follow(&mut self, mut page: Page) -> Page {
        while page.status == 303 {
            page = self.send("GET", page.header("location"), &[], &[]).await;
        }
        page
    }

    pub async fn get(&mut self, url: &str) -> Page {
        let page = self.send("GET", url, &[], &[]).await;
        self.follow(page).await
    }

    /// Reloads a page until it has this text, which a change that the brokers apply later brings about.
    pub async fn until(&mut self, url: &str, expected: &str) -> Page {
        until_async(async || {
            let page = self.get(url).await;
            if page.text().contains(expected) {
                Ok(page)
            } else {
                Err(format!("{url} lacks {expected}: {}", page.text()))
            }
        })
        .await
    }

    /// Submits the last form of a page that posts, with its hidden fields and `fields`.
    pub async fn submit(&mut self, page: &Page, fields: Fields<'_>) -> Page {
        let (_, form) =
            page.html.rsplit_once(r#" method="post" action=""#).unwrap_or_else(|| panic!("{}", page.text()));
        let hidden = form.split(r#"<input type="hidden" name=""#).skip(1).map(|input| {
            let (name, rest) = input.split_once(r#"" value=""#).unwrap();
            (unescape(name), unescape(until_quote(rest)))
        });
        let hidden: Vec<_> = hidden.collect();
        let all: Vec<_> = hidden
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .chain(fields.to_vec())
            .collect();
        let page = self.send("POST", until_quote(form), &[("origin", "http://localhost:9404")], &all).await;
        self.follow(page).await
    }

    /// Submits the last form of a page with the values that its visible fields show.
    pub async fn submit_as_shown(&mut self, page: &Page) -> Page {
        let shown = page.fields();
        self.submit(page, &Vec::from_iter(shown.iter().map(|(name, value)| (&**name, &**value)))).await
    }

    /// Opens a form and submits it.
    pub async fn fill(&mut self, url: &str, fields: Fields<'_>) -> Page {
        let form = self.get(url).await;
        self.submit(&form, fields).await
    }

    /// Opens a form, submits it, and confirms the review.
    pub async fn confirm(&mut self, url: &str, fields: Fields<'_>) -> Page {
        let review = self.fill(url, fields).await;
        assert!(review.html.contains(r#"name="confirmed""#), "{}", review.text());
        self.submit(&review, &[]).await
    }

    /// Opens a stream of server-sent events, or returns the status with which it was rejected.
    pub async fn events(&mut self, url: &str) -> Result<Events, u16> {
        match self.call("GET", url, &[], String::new()).await {
            response if response.status() == 200 => Ok(Events(response.into_body().into_data_stream())),
            response => Err(response.status().as_u16()),
        }
    }
}

pub struct Events(BodyDataStream);

impl Events {
    /// Returns the name and the text of the next event.
    pub async fn next(&mut self) -> Option<(String, String)> {
        let frame = String::from_utf8(self.0.next().await?.unwrap().into()).unwrap();
        let (name, data) = frame.strip_prefix("event: ").unwrap().split_once("\ndata: ").unwrap();
        Some((name.to_owned(), serde_json::from_str(data).unwrap()))
    }

    /// Returns the first event whose text satisfies `is_expected`.
    pub async fn until(&mut self, is_expected: impl Fn(&str) -> bool) -> (String, String) {
        let find = async {
            loop {
                let (name, text) = self.next().await.expect("the stream has ended");
                if is_expected(&text) {
                    return (name, text);
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(200), find).await.expect("the event did not arrive")
    }
}

fn until_quote(text: &str) -> &str {
    text.split('"').next().unwrap()
}

fn unescape(html: &str) -> String {
    [("&#60;", "<"), ("&#62;", ">"), ("&#34;", "\""), ("&#39;", "'"), ("&#38;", "&")]
        .iter()
        .fold(html.to_owned(), |text, (entity, character)| text.replace(entity, character))
}

/// Returns the text of HTML, with one space in the place of each run of tags and whitespace.
pub fn text(html: &str) -> String {
    let words = html
        .split('<')
        .flat_map(|part| part.split_once('>').map_or(part, |(_, text)| text).split_whitespace());
    unescape(&words.collect::<Vec<_>>().join(" "))
}

impl Page {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    pub fn text(&self) -> String {
        text(self.html.split_once("<main").map_or(&*self.html, |(_, main)| main))
    }

    /// Asserts the status, and that the page has this text.
    #[track_caller]
    pub fn shows(&self, status: u16, expected: &str) -> &Self {
        assert!(self.status == status && self.text().contains(expected), "{}: {}", self.status, self.text());
        self
    }

    /// Returns the text of each element that starts with `open` and ends with `close`.
    fn elements(&self, open: &str, close: &str) -> Vec<String> {
        self.html.split(open).skip(1).map(|part| text(part.split(close).next().unwrap())).collect()
    }

    /// Returns the text of each row of the last table, without its header.
    pub fn rows(&self) -> Vec<String> {
        let body = self.html.rsplit_once("<tbody>").map_or("", |(_, body)| body);
        Page { status: 0, headers: HeaderMap::new(), html: body.to_owned() }.elements("<tr>", "</tr>")
    }

    /// Returns the partition and offset of each record.
    pub fn records(&self) -> Vec<(i32, i64)> {
        let place = |line: String| {
            let words: Vec<_> = line.split(' ').skip_while(|word| *word != "partition").collect();
            (words[1].parse().unwrap(), words[3].parse().unwrap())
        };
        self.elements("<summary>", "</summary>").into_iter().map(place).collect()
    }

    /// Returns the target of the first link with this text.
    pub fn link(&self, label: &str) -> Option<String> {
        let (before, _) = self.html.split_once(&format!(">{label}</a>"))?;
        Some(unescape(until_quote(before.rsplit_once(r#"href=""#)?.1)))
    }

    /// Returns the names and values that a browser sends for the visible fields.
    pub fn fields(&self) -> BTreeMap<String, String> {
        let field = |html: &str| {
            let html = html.split("</div>").next().unwrap();
            let value = if let Some((_, area)) = html.split_once("<textarea") {
                area.split_once(">\n")?.1.split_once("</textarea>")?.0.replace('\n', "\r\n")
            } else if html.contains("<select") {
                html.split_once(r#"" selected>"#)?.0.rsplit_once('"')?.1.to_owned()
            } else if html.contains(r#"type="checkbox""#) {
                html.contains(" checked>").then(|| "yes".to_owned())?
            } else {
                until_quote(html.split_once(r#" value=""#)?.1).replace(['\r', '\n'], "")
            };
            Some((until_quote(html).to_owned(), unescape(&value)))
        };
        self.html.split(r#" data-field=""#).skip(1).filter_map(field).collect()
    }

    pub fn attribute(&self, name: &str) -> String {
        unescape(until_quote(self.html.split_once(&format!("{name}=\"")).unwrap().1))
    }

    pub fn token(&self) -> String {
        self.attribute(r#"name="csrf" value"#)
    }
}
