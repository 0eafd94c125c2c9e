//! Parses arbitrary bytes as a JAAS file and as a value of `sasl.jaas.config`.
//!
//! An error must point into the text, and a login module must survive being written with escapes and parsed again.

use ottla_auth::sasl::oauthbearer::{UnsecuredLogin, UnsecuredValidator};
use ottla_auth::{JaasError, JaasFile, LoginModule};
use ottla_model::{Millis, text};

pub fn check(input: &[u8]) {
    let text = text::decode(input);
    let check_error = |error: JaasError| {
        let line =
            text.replace("\r\n", "\n").split(['\r', '\n']).nth(error.line - 1).map(|l| l.chars().count());
        assert!(line.is_some_and(|length| error.column <= length + 1), "{error}");
    };
    match JaasFile::parse(&text, &|name| (name == "dir").then(|| "/etc".to_owned())) {
        Ok(file) => {
            let sections = [file.server_section("a"), file.client_section()];
            sections.into_iter().flatten().flatten().for_each(check_module);
        }
        Err(error) => check_error(error),
    }
    LoginModule::parse(&text).map_or_else(check_error, |module| check_module(&module));
}

fn check_module(module: &LoginModule) {
    let quote = |text: &str| {
        let escaped =
            text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n").replace('\r', r"\r");
        format!("\"{escaped}\"")
    };
    let options =
        module.options_with_prefix("").map(|(name, value)| format!(" {}={}", quote(name), quote(value)));
    let written = format!("{} required{};", quote(&module.class), options.collect::<String>());
    assert_eq!(LoginModule::parse(&written).as_ref(), Ok(module));

    if let (Ok(login), Ok(validator)) = (UnsecuredLogin::new(module), UnsecuredValidator::new(module)) {
        let (token, expiry) = login.token(Millis(1000));
        let identity = validator.validate(token.expose(), Millis(1000));
        assert!(identity.ok().is_none_or(|identity| identity.expiry == Some(expiry)));
    }
}
