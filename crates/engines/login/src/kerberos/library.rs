//! Both sides of GSSAPI, on libgssapi.
//!
//! The library reads the keytab for every accepted login, and gets a client's ticket from the keytab again when half
//! of its lifetime has passed. New keys and expiring tickets therefore need no thread here.

use std::fs::File;
use std::net::IpAddr;
use std::sync::Arc;

use libgssapi::context::{ClientCtx, CtxFlags, SecurityContext, ServerCtx};
use libgssapi::credential::{Cred, CredUsage};
use libgssapi::error::Error;
use libgssapi::name::Name;
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_HOSTBASED_SERVICE, GSS_NT_KRB5_PRINCIPAL, OidSet};
use ottla_auth::sasl::{Rejection, gssapi};
use ottla_auth::{Identity, KerberosNameMapper, LoginModule, quote};
use parking_lot::Mutex;

use super::environment::{self, Variables};
use super::{Acceptor, Context, Initiator};
use crate::configs::Configs;
use crate::jaas::{Jaas, KERBEROS_MODULE};
use crate::{ClientStep, ConfigError, LoginError, ServerStep};

const CLIENT_KEYTAB: &str = "KRB5_CLIENT_KTNAME";

/// The library's codes for a KDC that cannot be reached, cannot be resolved, or is unavailable.
const KDC_IS_DOWN: [i32; 3] = [-1_765_328_228, -1_765_328_164, -1_765_328_355];

/// The options of `Krb5LoginModule` that have an effect.
struct Options {
    principal: Option<String>,
    keytab: Option<String>,
    uses_ticket_cache: bool,
    ticket_cache: Option<String>,
}

impl Options {
    fn new(module: &LoginModule) -> Self {
        let is_set = |name| module.option(name).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let text = |name| module.option(name).map(str::to_owned);
        // Java accepts a file as a URL or with Kerberos' own prefix.
        let path =
            |name| text(name).map(|path| path.trim_start_matches("file:").trim_start_matches("FILE:").into());
        Self {
            principal: text("principal").filter(|principal| principal != "*"),
            keytab: path("keyTab").filter(|_| is_set("useKeyTab")),
            uses_ticket_cache: is_set("useTicketCache"),
            ticket_cache: path("ticketCache").filter(|_| is_set("useTicketCache")),
        }
    }

    /// Checks the files, and that the library will use them. It finds the keytab in `keytab_variable`.
    fn check(&self, configs: &Configs<'_>, keytab_variable: &'static str) -> Result<(), ConfigError> {
        let krb5_conf = configs.system.get("java.security.krb5.conf").map(str::to_owned);
        let mut required = Variables::new();
        for (kind, variable, path) in
            [("krb5.conf", "KRB5_CONFIG", &krb5_conf), ("keytab", keytab_variable, &self.keytab)]
        {
            if let Some(path) = path {
                let unreadable = |error| {
                    ConfigError::new("GSSAPI", format!("cannot read the {kind} {path}: {error}"))
                        .quoting_jaas("cannot read krb5.conf or the keytab")
                };
                File::open(path).map_err(unreadable)?;
                required.push((variable, path.clone()));
            }
        }
        let mut preferred = Variables::new();
        if keytab_variable == CLIENT_KEYTAB {
            required.extend(self.ticket_cache.clone().map(|path| ("KRB5CCNAME", path)));
            // As with Java, tickets from a keytab stay out of the user's ticket cache.
            preferred.extend((!self.uses_ticket_cache).then(|| ("KRB5CCNAME", "MEMORY:ottla".to_owned())));
        }
        environment::require(required, preferred)
    }
}

/// Reads a listener's settings, and checks that the keytab has a key of the principal.
pub fn acceptor(configs: &Configs<'_>, jaas: &Jaas) -> Result<Acceptor, ConfigError> {
    const RULES: &str = "sasl.kerberos.principal.to.local.rules";
    let rules = KerberosNameMapper::parse(&configs.text(RULES).unwrap_or_else(|| "DEFAULT".into()));
    let rules = rules.map_err(|error| ConfigError::new(RULES, error))?;
    let options = Options::new(jaas.module(KERBEROS_MODULE, configs.mechanism)?);
    options.check(configs, "KRB5_KTNAME")?;
    acquire(options.principal.as_deref(), CredUsage::Accept)
        .map_err(|error| jaas.error(format!("cannot use the keytab: {}", describe(error))))?;

    // A name without a realm gets the default realm.
    let name = principal_name("name").and_then(|name| name.canonicalize(Some(GSS_MECH_KRB5)));
    let name = name.map(|name| name.to_string()).unwrap_or_default();
    let default_realm = name.strip_prefix("name@").unwrap_or_default().to_owned();
    let service = Arc::new(Service { principal: options.principal, rules, default_realm });
    Ok(Box::new(move || {
        let mut server = Server { service: Arc::clone(&service), context: None, has_offered: false };
        Context(Mutex::new(Box::new(move |message| server.step(message))))
    }))
}

struct Service {
    principal: Option<String>,
    rules: KerberosNameMapper,
    default_realm: String,
}

struct Server {
    service: Arc<Service>,
    context: Option<ServerCtx>,
    /// Whether the security layer offer has been sent.
    has_offered: bool,
}

impl Server {
    fn step(&mut self, message: &[u8]) -> Result<ServerStep, Rejection> {
        let failed = |error| Rejection::new(format!("Kerberos rejected the client: {}", describe(error)));
        // The library takes an empty first token as a request to start SPNEGO.
        if self.context.is_none() && message.is_empty() {
            return Err(Rejection::new("the client's first GSSAPI message is empty"));
        }
        let context = match &mut self.context {
            Some(context) => context,
            empty => {
                let credential =
                    acquire(self.service.principal.as_deref(), CredUsage::Accept).map_err(failed)?;
                empty.insert(ServerCtx::new(Some(credential)))
            }
        };
        if !context.is_complete()
            && let Some(token) = context.step(message, None).map_err(failed)?
        {
            return Ok(ServerStep::Challenge(token.to_vec()));
        }
        if !self.has_offered {
            self.has_offered = true;
            return Ok(ServerStep::Challenge(context.wrap(false, &gssapi::OFFER).map_err(failed)?.to_vec()));
        }
        gssapi::check_choice(&context.unwrap(message).map_err(failed)?)?;
        if context.flags().map_err(failed)?.contains(CtxFlags::GSS_C_ANON_FLAG) {
            return Err(Rejection::new("the client has an anonymous Kerberos ticket"));
        }
        let principal = context.source_name().and_then(|name| name.display_name()).map_err(failed)?;
        let principal =
            str::from_utf8(&principal).map_err(|_| Rejection::new("the client's name is not UTF-8"))?;
        let user = self.service.rules.map(principal, &self.service.default_realm);
        let identity = Identity::user(user.map_err(|error| Rejection::new(error.to_string()))?);
        Ok(ServerStep::Success { bytes: None, identity })
    }
}

/// Reads a client's settings. It gets its ticket at the first login.
pub fn initiator(configs: &Configs<'_>) -> Result<Initiator, ConfigError> {
    const SERVICE: &str = "sasl.kerberos.service.name";
    const LIBRDKAFKA: [&str; 2] = ["sasl.kerberos.principal", "sasl.kerberos.keytab"];
    let mut service = configs.text(SERVICE);
    let jaas = match configs.listener {
        Some(_) => Some(Jaas::load(configs)?),
        None if Jaas::is_replaced_by(configs, &LIBRDKAFKA) => None,
        None => Jaas::find(configs)?,
    };
    let options = if let Some(jaas) = jaas {
        let module = jaas.module(KERBEROS_MODULE, configs.mechanism)?;
        if let Some(name) = module.option("serviceName")
            && service.get_or_insert_with(|| name.to_owned()) != name
        {
            return Err(jaas.error(format!("the option serviceName differs from {SERVICE}")));
        }
        let options = Options::new(module);
        if options.keytab.is_none() && !options.uses_ticket_cache {
            return Err(jaas.error("Krb5LoginModule needs useKeyTab=true and keyTab, or useTicketCache=true"));
        }
        options
    } else {
        let [principal, keytab] = LIBRDKAFKA.map(|name| configs.text(name));
        Options { principal, uses_ticket_cache: keytab.is_none(), keytab, ticket_cache: None }
    };
    options.check(configs, CLIENT_KEYTAB)?;

    let (options, service) = (Arc::new(options), service.unwrap_or_else(|| "kafka".into()));
    Ok(Box::new(move |host| {
        let (options, service, host) = (Arc::clone(&options), service.clone(), host.to_lowercase());
        let mut client = Client { options, service, host, context: None, has_chosen: false };
        Context(Mutex::new(Box::new(move |message| client.step(message))))
    }))
}

struct Client {
    options: Arc<Options>,
    service: String,
    host: String,
    context: Option<ClientCtx>,
    /// Whether the choice of the security layer has been sent.
    has_chosen: bool,
}

impl Client {
    fn step(&mut self, message: &[u8]) -> Result<ClientStep, LoginError> {
        let (options, service, host) = (&self.options, &self.service, &self.host);
        let failed =
            |error| login_error(&format!("Kerberos authentication to {service}/{host} failed"), error);
        let token = match &mut self.context {
            None => {
                let credential =
                    acquire(options.principal.as_deref(), CredUsage::Initiate).map_err(|error| {
                        let keytab = options.keytab.as_ref().map(|path| format!("the keytab {path}"));
                        let source = keytab.unwrap_or_else(|| "the ticket cache, which kinit fills".into());
                        login_error(&format!("cannot get a Kerberos ticket from {source}"), error)
                    })?;
                let (context, token) = self.connect(&credential).map_err(failed)?;
                self.context = Some(context);
                token
            }
            Some(context) if !context.is_complete() => context
                .step(Some(message), None)
                .map_err(failed)?
                .map(|token| token.to_vec())
                .unwrap_or_default(),
            Some(_) if self.has_chosen => return Ok(ClientStep::Done),
            Some(context) => {
                self.has_chosen = true;
                let choice = gssapi::choose(&context.unwrap(message).map_err(failed)?)?;
                context.wrap(false, &choice).map_err(failed)?.to_vec()
            }
        };
        Ok(ClientStep::Send(token))
    }

    /// Gets a ticket for the server, and returns the context and its first token.
    fn connect(&self, credential: &Cred) -> Result<(ClientCtx, Vec<u8>), Error> {
        let start = |target: Name| {
            let flags =
                CtxFlags::GSS_C_MUTUAL_FLAG | CtxFlags::GSS_C_INTEG_FLAG | CtxFlags::GSS_C_SEQUENCE_FLAG;
            let mut context = ClientCtx::new(Some(credential.clone()), target, flags, Some(GSS_MECH_KRB5));
            let token = context.step(None, None)?.map(|token| token.to_vec()).unwrap_or_default();
            Ok((context, token))
        };
        // Like Java, try the host name as it is. The library's own rules may replace it by way of DNS.
        let (service, host) = (&self.service, &self.host);
        if host.parse::<IpAddr>().is_err() {
            match principal_name(&format!("{service}/{host}@")).and_then(start) {
                Err(error) if !is_kdc_down(error) => {}
                result => return result,
            }
        }
        Name::new(format!("{service}@{host}").as_bytes(), Some(GSS_NT_HOSTBASED_SERVICE)).and_then(start)
    }
}

fn principal_name(principal: &str) -> Result<Name, Error> {
    Name::new(principal.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL))
}

fn acquire(principal: Option<&str>, usage: CredUsage) -> Result<Cred, Error> {
    let name = principal.map(principal_name).transpose()?;
    Cred::acquire(name.as_ref(), None, usage, Some(&OidSet::singleton(GSS_MECH_KRB5)?))
}

fn is_kdc_down(error: Error) -> bool {
    KDC_IS_DOWN.contains(&error.minor.cast_signed())
}

fn login_error(context: &str, error: Error) -> LoginError {
    let message = format!("{context}: {}", describe(error));
    if is_kdc_down(error) { LoginError::retriable(message) } else { LoginError::fatal(message) }
}

/// Returns the library's text for an error. It has the details only on the thread of the failed call.
fn describe(error: Error) -> String {
    let text = error.to_string();
    // The general part comes first, and the specific one follows in parentheses.
    let specific =
        text.split_once(" (").and_then(|(_, rest)| rest.strip_suffix(')')).filter(|_| error.minor != 0);
    quote(specific.unwrap_or(&text))
}
