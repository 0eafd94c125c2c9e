//! JAAS configurations: the file that `java.security.auth.login.config` names, and the value of `sasl.jaas.config`.
//!
//! Errors give a position and quote nothing, because a misplaced quote can put a password into any token.

mod tokenizer;

use std::collections::BTreeMap;

use crate::Secret;
use tokenizer::{Syntax, Token, Tokenizer};

/// The sections of a JAAS file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JaasFile {
    sections: BTreeMap<String, Vec<LoginModule>>,
}

/// A login module's class name and options. Its control flag is checked and dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginModule {
    pub class: String,
    pub options: BTreeMap<String, Secret>,
}

/// A syntax error. Lines and columns count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {problem}")]
pub struct JaasError {
    pub line: usize,
    pub column: usize,
    pub problem: &'static str,
}

/// Returns the value of a system property.
type Properties<'a> = &'a dyn Fn(&str) -> Option<String>;

impl JaasFile {
    /// Parses a file, replacing each `${name}` in an option's value by the system property of that name.
    pub fn parse(text: &str, properties: Properties<'_>) -> Result<Self, JaasError> {
        let mut tokens = Tokenizer::new(text, Syntax::File);
        let mut sections = BTreeMap::new();
        while *tokens.peek() != Token::End {
            let duplicate = tokens.error_here("an earlier section has the same name");
            let name = tokens.text("expected the name of a section, such as KafkaServer")?;
            tokens.symbol('{', "expected '{' after the name of the section")?;
            let mut modules = Vec::new();
            while !tokens.skip('}') {
                if *tokens.peek() == Token::End {
                    return Err(tokens.error("expected '}' at the end of the section"));
                }
                modules.push(LoginModule::read(&mut tokens, Some(properties))?);
            }
            tokens.symbol(';', "expected ';' after the '}' of the section")?;
            if sections.insert(name.expose().to_owned(), modules).is_some() {
                return Err(duplicate);
            }
        }
        Ok(Self { sections })
    }

    /// Returns the modules of `<listener>.KafkaServer`, or else those of `KafkaServer`. Sections are never merged.
    pub fn server_section(&self, listener: &str) -> Option<&[LoginModule]> {
        self.section(&format!("{}.KafkaServer", listener.to_lowercase()))
            .or_else(|| self.section("KafkaServer"))
    }

    /// Returns the modules of `KafkaClient`.
    pub fn client_section(&self) -> Option<&[LoginModule]> {
        self.section("KafkaClient")
    }

    /// Returns the names of the sections that are not empty.
    pub fn section_names(&self) -> impl Iterator<Item = &str> {
        self.sections.keys().map(String::as_str).filter(|name| self.section(name).is_some())
    }

    /// Returns the modules of a section. As in Java, an empty section counts as missing.
    pub fn section(&self, name: &str) -> Option<&[LoginModule]> {
        self.sections.get(name).map(Vec::as_slice).filter(|modules| !modules.is_empty())
    }
}

impl LoginModule {
    /// Parses a value of `sasl.jaas.config`: exactly one module, in which `${name}` has no special meaning.
    pub fn parse(text: &str) -> Result<Self, JaasError> {
        let mut tokens = Tokenizer::new(text, Syntax::Config);
        let module = Self::read(&mut tokens, None)?;
        if *tokens.peek() != Token::End {
            return Err(tokens.error("expected nothing after the ';': the config takes one login module"));
        }
        Ok(module)
    }

    /// Returns the value of an option.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(Secret::expose)
    }

    /// Returns the options whose names start with `prefix`, without that prefix.
    pub fn options_with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.options
            .iter()
            .filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.expose())))
    }

    fn read(tokens: &mut Tokenizer<'_>, properties: Option<Properties<'_>>) -> Result<Self, JaasError> {
        const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];
        const NO_FLAG: &str = "expected required, requisite, sufficient or optional after the class name";

        let class = tokens.text("expected the class name of a login module")?.expose().to_owned();
        let invalid_flag = tokens.error(NO_FLAG);
        let flag = tokens.text(NO_FLAG)?;
        if !FLAGS.iter().any(|known| known.eq_ignore_ascii_case(flag.expose())) {
            return Err(invalid_flag);
        }
        let mut options = BTreeMap::new();
        while !tokens.skip(';') {
            let name = tokens.text("expected an option, or ';' at the end of the login module")?;
            tokens
                .symbol('=', "expected '=' after the option's name; a value with punctuation needs quotes")?;
            let at_value = tokens.error_here("");
            let mut value =
                tokens.text("expected the option's value; a value with punctuation needs quotes")?;
            if let Some(properties) = properties {
                value = expand(value.expose(), properties)
                    .map_err(|problem| JaasError { problem, ..at_value })?;
            }
            options.insert(name.expose().to_owned(), value);
        }
        Ok(Self { class, options })
    }
}

/// Replaces `${name}` by a system property and `${/}` by a slash. `${{…}}` and an unclosed `${` are kept.
fn expand(value: &str, properties: Properties<'_>) -> Result<Secret, &'static str> {
    let mut expanded = String::with_capacity(value.len());
    let mut rest = value;
    while let Some((before, after)) = rest.split_once("${") {
        let is_kept = after.starts_with('{');
        let Some((name, tail)) = after.split_once(if is_kept { "}}" } else { "}" }) else { break };
        if is_kept {
            expanded.push_str(&rest[..rest.len() - tail.len()]);
        } else {
            let property = if name == "/" { Some("/".to_owned()) } else { properties(name) };
            expanded.push_str(before);
            expanded.push_str(&property.ok_or("the value refers to a system property that is not set")?);
        }
        rest = tail;
    }
    expanded.push_str(rest);
    if expanded.is_empty() && !value.is_empty() {
        return Err("the value refers to a system property that is empty");
    }
    Ok(expanded.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> Result<JaasFile, JaasError> {
        JaasFile::parse(text, &|name| match name {
            "dir" => Some("/etc".into()),
            "empty" => Some(String::new()),
            _ => None,
        })
    }

    fn value(written: &str) -> String {
        let file = file(&format!("KafkaClient {{ a.B required key={written}\n; }};")).unwrap();
        file.client_section().unwrap()[0].option("key").unwrap().to_owned()
    }

    #[test]
    fn file_may_have_comments_and_several_modules() {
        let text = "// head\r\nKafkaServer { /* a\n b */ a.Plain$Inner REQUIRED / rest of the line\n\
                    user_a-b.c=\"x\" 'user_a@b'=y user_a-b.c = \"z\";\r b.Scram optional; };";
        let file = file(text).unwrap();
        let [plain, scram] = file.server_section("any").unwrap() else { panic!("{file:?}") };
        assert_eq!(plain.class, "a.Plain$Inner");
        assert_eq!(plain.options_with_prefix("user_").collect::<Vec<_>>(), [("a-b.c", "z"), ("a@b", "y")]);
        assert_eq!(*scram, LoginModule { class: "b.Scram".into(), options: BTreeMap::new() });
    }

    #[test]
    fn quotes_and_escapes_are_read_as_in_java() {
        for (written, expected) in [
            (r#""a b;//c/*""#, "a b;//c/*"),
            (r#"'say "x"'"#, "say \"x\""),
            (r#""\"\\\t\n\a\v\q\u0041""#, "\"\\\t\n\x07\x0bqu0041"),
            (r#""\101\7x\477\18""#, "A\x07x'7\x018"),
            ("\"ends with the line", "ends with the line"),
            ("\"\"", ""),
            ("pässword€", "pässword€"),
            ("*", "*"),
            ("3600", "3600"),
        ] {
            assert_eq!(value(written), expected, "{written}");
        }
    }

    #[test]
    fn system_properties_are_expanded_in_files_only() {
        assert_eq!(value(r#""${dir}${/}a${empty}.keytab""#), "/etc/a.keytab");
        assert_eq!(value(r#""${{self}} ${dir} $dir ${open""#), "${{self}} /etc $dir ${open");
        assert_eq!(LoginModule::parse(r#"a.B required k="${dir}";"#).unwrap().option("k"), Some("${dir}"));
    }

    #[test]
    fn listener_section_replaces_kafka_server_without_merging() {
        let text = "KafkaServer { A required a=x; }; internal.KafkaServer { B required b=y; }; \
                    empty.KafkaServer { };";
        let file = file(text).unwrap();
        let [internal] = file.server_section("INTERNAL").unwrap() else { panic!("{file:?}") };
        assert_eq!((internal.option("a"), internal.option("b")), (None, Some("y")));
        assert_eq!(file.server_section("external").unwrap()[0].class, "A");
        assert_eq!(file.server_section("empty").unwrap()[0].class, "A");
        assert_eq!(file.client_section(), None);
    }

    #[test]
    fn errors_give_the_position_and_no_secret() {
        for (text, expected) in [
            ("S {\n A required\n p=\"hunter2\"\n};", "line 4, column 1: expected an option, or ';'"),
            ("S {\r\n A required p=\"hunter2\";\r\n}", "line 3, column 2: expected ';' after the '}'"),
            ("S { A required p=hunter2;", "line 1, column 26: expected '}'"),
            ("S { A hunter2; };", "line 1, column 7: expected required"),
            ("S { A required p=a hunter2; };", "line 1, column 27: expected '='"),
            ("S { A required p=#hunter2; };", "line 1, column 18: expected the option's value"),
            ("S {\n A required p=\"hunter2;\n};", "line 2, column 15: the quote is not closed"),
            (
                "S { A required p=\"${hunter2}\"; };",
                "line 1, column 18: the value refers to a system property",
            ),
            ("S { A required p=\"${empty}\"; };", "line 1, column 18: the value refers to a system property"),
            ("S { };\nS { };", "line 2, column 1: an earlier section"),
            ("# comment\nS { };", "line 1, column 1: expected the name of a section"),
            ("A required p=hunter2;", "line 1, column 3: expected '{'"),
        ] {
            let error = file(text).unwrap_err().to_string();
            assert!(error.starts_with(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
    }

    #[test]
    fn config_takes_exactly_one_terminated_module() {
        let module = LoginModule::parse("a.B required username='u' password=\"hunter2\" ; // end").unwrap();
        assert_eq!(module.option("password"), Some("hunter2"));
        assert!(!format!("{module:?}").contains("hunter2"));
        for (text, expected) in [
            ("", "class name"),
            ("A required a=b", "or ';'"),
            ("A required; B required;", "one login module"),
        ] {
            let error = LoginModule::parse(text).unwrap_err();
            assert!(error.problem.contains(expected), "{text}: {error}");
        }
    }
}
