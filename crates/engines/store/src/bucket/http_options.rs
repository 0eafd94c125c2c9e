//! Builds an HTTP client from the options of `object_store`, with the meaning that they have there.
//!
//! The exception is `timeout`, which is the longest time without progress here, and not that of a whole request.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::time::Duration;

use jiff::{Span, SpanRelativeTo};
use object_store::{ClientConfigKey as Key, ClientOptions};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Certificate, Client, ClientBuilder, NoProxy, Proxy};

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// Returns the timeout that the value of the option `timeout` sets.
pub(super) fn timeout(value: Option<&str>) -> object_store::Result<Duration> {
    value.map_or(Ok(TIMEOUT_DEFAULT), |value| parse(value, |it| duration(it).filter(|it| !it.is_zero())))
}

pub(super) fn client(options: &ClientOptions) -> object_store::Result<Client> {
    let options = Options(options);
    let user_agent = options.text(Key::UserAgent);
    let mut builder = Client::builder()
        .user_agent(user_agent.as_deref().unwrap_or(concat!("ottla/", env!("CARGO_PKG_VERSION"))))
        .https_only(!options.flag(Key::AllowHttp)?)
        .danger_accept_invalid_certs(options.flag(Key::AllowInvalidCertificates)?)
        .http2_keep_alive_while_idle(options.flag(Key::Http2KeepAliveWhileIdle)?)
        .http2_max_frame_size(options.get(Key::Http2MaxFrameSize, |it| it.parse::<u32>().ok())?)
        // The size of an object is the length of its response.
        .no_gzip()
        .no_brotli()
        .no_zstd()
        .no_deflate();
    #[cfg(target_os = "linux")]
    {
        // The default of 30 s would end a stalled upload before a longer `timeout` does.
        builder = builder.tcp_user_timeout(None);
    }
    type Setter<T> = fn(ClientBuilder, T) -> ClientBuilder;
    for (key, set) in [
        (Key::ConnectTimeout, ClientBuilder::connect_timeout as Setter<Duration>),
        (Key::ReadTimeout, ClientBuilder::read_timeout),
        (Key::PoolIdleTimeout, ClientBuilder::pool_idle_timeout),
        (Key::Http2KeepAliveInterval, ClientBuilder::http2_keep_alive_interval),
        (Key::Http2KeepAliveTimeout, ClientBuilder::http2_keep_alive_timeout),
    ] {
        if let Some(value) = options.get(key, duration)? {
            builder = set(builder, value);
        }
    }
    if let Some(count) = options.get(Key::PoolMaxIdlePerHost, |it| it.parse().ok())? {
        builder = builder.pool_max_idle_per_host(count);
    }
    if options.flag(Key::Http1Only)? {
        builder = builder.http1_only();
    }
    if options.flag(Key::Http2Only)? {
        builder = builder.http2_prior_knowledge();
    }
    if options.flag(Key::RandomizeAddresses)? {
        builder = builder.dns_resolver(ShufflingResolver);
    }
    if let Some(proxy) = options.get(Key::ProxyUrl, |it| Proxy::all(it).ok())? {
        let excludes = options.text(Key::ProxyExcludes).and_then(|it| NoProxy::from_string(&it));
        let authority =
            options.get(Key::ProxyCaCertificate, |it| Certificate::from_pem(it.as_bytes()).ok())?;
        builder = builder.proxy(proxy.no_proxy(excludes)).tls_certs_merge(authority);
    }
    if options.flag(Key::NoSystemCertificates)? {
        builder = builder.tls_certs_only([]);
    }
    builder.build().map_err(|error| object_store::Error::Generic { store: "HTTP", source: error.into() })
}

struct Options<'a>(&'a ClientOptions);

impl Options<'_> {
    fn text(&self, key: Key) -> Option<String> {
        self.0.get_config_value(&key)
    }

    fn get<T>(&self, key: Key, convert: impl Fn(&str) -> Option<T>) -> object_store::Result<Option<T>> {
        self.text(key).map(|value| parse(&value, convert)).transpose()
    }

    fn flag(&self, key: Key) -> object_store::Result<bool> {
        let flag = self.get(key, |value| match value.to_ascii_lowercase().as_str() {
            "1" | "true" | "on" | "yes" | "y" => Some(true),
            "0" | "false" | "off" | "no" | "n" => Some(false),
            _ => None,
        });
        flag.map(Option::unwrap_or_default)
    }
}

/// Parses a duration such as `500ms`, `1m 30s` or `2 days`.
fn duration(value: &str) -> Option<Duration> {
    let span: Span = if value == "0" { Span::new() } else { value.parse().ok()? };
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

/// Converts a value. The error quotes it, by which [`crate::cause::of_options`] finds and names its option.
fn parse<T>(value: &str, convert: impl Fn(&str) -> Option<T>) -> object_store::Result<T> {
    let invalid = || object_store::Error::Generic { store: "HTTP", source: format!("\"{value}\"").into() };
    convert(value).ok_or_else(invalid)
}

/// Spreads the connections over all addresses of a host.
struct ShufflingResolver;

impl Resolve for ShufflingResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let mut addresses: Vec<SocketAddr> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            let order = RandomState::new();
            addresses.sort_by_key(|address| order.hash_one(address));
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}
