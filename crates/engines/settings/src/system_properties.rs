//! Java system properties, from every variable and file in which Apache's start scripts and the JVM find them.

use std::collections::BTreeMap;
use std::env;
use std::path::Path;

use ottla_auth::Secret;

use crate::java_security::{self, JavaSecurity};
use crate::script::Scripts;
use crate::setting::{ReadFile, Setting, read_text};
use crate::unapplied::Unapplied;
use crate::words;

/// The variables with JVM options, each with the first kind of program that reads it. A later one takes precedence.
const VARIABLES: [(&str, Program); 13] = [
    ("JAVA_TOOL_OPTIONS", Program::Client),
    ("JDK_JAVA_OPTIONS", Program::Client),
    ("KAFKA_HEAP_OPTS", Program::Client),
    ("KAFKA_JVM_PERFORMANCE_OPTS", Program::Client),
    ("KAFKA_GC_LOG_OPTS", Program::Client),
    ("KAFKA_JMX_OPTS", Program::Client),
    ("KAFKA_LOG4J_OPTS", Program::Client),
    ("KAFKA_OPTS", Program::Client),
    ("STRIMZI_JAVA_SYSTEM_PROPERTIES", Program::Node),
    ("EXTRA_ARGS", Program::Node),
    ("SERVER_JVMFLAGS", Program::ZooKeeper),
    ("JVMFLAGS", Program::ZooKeeper),
    ("_JAVA_OPTIONS", Program::Client),
];

/// The starts of the variables that AWS's and Strimzi's login classes read.
const LOGIN_VARIABLES: [&str; 3] = ["AWS_", "OAUTH_", "oauth."];

/// A kind of program. Each also reads the variables of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Program {
    /// A command, a script or an application.
    Client,
    /// A broker or a controller.
    Node,
    /// A ZooKeeper server.
    ZooKeeper,
}

/// The `-Dname=value` options of a JVM command line. Values may be passwords, so `Debug` hides them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SystemProperties {
    properties: BTreeMap<String, Setting>,
    /// The environment variables for logins.
    variables: BTreeMap<String, Secret>,
    pub(crate) security: JavaSecurity,
    /// The files with further options that could not be read.
    unreadable: Vec<Unapplied>,
    warnings: Vec<String>,
}

impl SystemProperties {
    /// Parses JVM options as the value of `KAFKA_OPTS`. The last value of a property takes effect.
    pub fn parse(jvm_options: &str) -> Self {
        Self::of_variables(Program::Client, &|name| (name == "KAFKA_OPTS").then(|| jvm_options.to_owned()))
    }

    /// Reads the variables of this process as a client does.
    pub fn from_env() -> Self {
        Self::of_process(Program::Client)
    }

    /// Reads the variables of this process, on top of the JVM's `user.home`, `user.name` and `user.dir`.
    pub fn of_process(program: Program) -> Self {
        let variable = |name: &str| Some(env::var_os(name)?.to_string_lossy().into_owned());
        let all =
            env::vars_os().map(|(name, value)| [name, value].map(|it| it.to_string_lossy().into_owned()));
        let mut system =
            Self::of_variables(program, &variable).with_variables(all.map(|[name, value]| (name, value)));
        let directory = env::current_dir().ok().and_then(|path| path.into_os_string().into_string().ok());
        for (name, value) in
            [("user.home", variable("HOME")), ("user.name", variable("USER")), ("user.dir", directory)]
        {
            if let Some(value) = value {
                system
                    .properties
                    .entry(name.to_owned())
                    .or_insert_with(|| Setting::new("the process", &value));
            }
        }
        system
    }

    /// Reads the variables of `program`, and the argument files and the security properties that they name.
    pub fn of_variables(program: Program, variable: &dyn Fn(&str) -> Option<String>) -> Self {
        let mut system = Self::default();
        for (name, _) in VARIABLES.into_iter().filter(|(_, first)| *first <= program) {
            let split = if name.ends_with("_OPTIONS") { words::of_jvm } else { words::of_script_variable };
            for option in split(&variable(name).unwrap_or_default()) {
                system.add_option(name, &option, &read_text);
            }
        }
        system.read_security_file(&read_text);
        system
    }

    /// Adds those of the environment variables that logins read.
    #[must_use]
    pub fn with_variables<T: AsRef<str>>(mut self, variables: impl IntoIterator<Item = (T, T)>) -> Self {
        for (name, value) in variables {
            if LOGIN_VARIABLES.iter().any(|start| name.as_ref().starts_with(start)) {
                self.variables.insert(name.as_ref().to_owned(), value.as_ref().into());
            }
        }
        self
    }

    /// Returns the environment variables that logins read.
    pub fn variables(&self) -> impl Iterator<Item = (&str, &str)> {
        self.variables.iter().map(|(name, value)| (name.as_str(), value.expose()))
    }

    /// Returns the trimmed value of one of the [`Self::variables`], unless it is blank.
    pub fn nonblank_variable(&self, name: &str) -> Option<String> {
        Some(self.variables.get(name)?.expose().trim().to_owned()).filter(|value| !value.is_empty())
    }

    /// Adds the options of `zookeeper-env.sh` and `java.env` in `directory`, which ZooKeeper's start script would run.
    pub fn add_zookeeper_scripts(
        &mut self,
        directory: &Path,
        variables: &BTreeMap<String, String>,
        read: ReadFile<'_>,
    ) {
        let scripts = Scripts::read(directory, variables, read);
        for (source, option) in &scripts.options {
            let name = property(option).map(|(name, _)| name);
            let earlier = name.and_then(|name| self.properties.get(name)).cloned();
            if earlier.as_ref().is_some_and(|earlier| earlier.source == "_JAVA_OPTIONS") {
                continue;
            }
            self.add_option(source, option, read);
            if let Some(setting) = name.and_then(|name| self.properties.get_mut(name)) {
                let differs = earlier.is_some_and(|earlier| earlier.value != setting.value);
                setting.value.take_if(|_| Scripts::is_computed(option) || differs && scripts.has_conditions);
            }
        }
        self.unreadable.extend(scripts.unreadable);
        self.warnings.extend(scripts.warnings);
        self.read_security_file(read);
    }

    fn add_option(&mut self, source: &str, option: &str, read: ReadFile<'_>) {
        let Some(path) = option.strip_prefix('@').or(option.strip_prefix("-XX:VMOptionsFile=")) else {
            return self.add_property(source, option);
        };
        match read(Path::new(path)) {
            Ok(text) => {
                for (line, number) in text.replace("\r\n", "\n").split(['\r', '\n']).zip(1..) {
                    let source = format!("{path}, line {number}");
                    words::of_jvm(line).iter().for_each(|option| self.add_property(&source, option));
                }
            }
            Err(error) => {
                let reason = format!("cannot read the options in this file: {error}");
                self.unreadable.push(Unapplied::unsupported(source, option, reason));
            }
        }
    }

    fn add_property(&mut self, source: &str, option: &str) {
        if let Some((name, value)) = property(option) {
            self.properties.insert(name.to_owned(), Setting::new(source, value));
        }
    }

    fn read_security_file(&mut self, read: ReadFile<'_>) {
        if let Some(location) = self.properties.get(java_security::FILE_PROPERTY) {
            self.security = JavaSecurity::read(location, read);
        }
    }

    /// Returns the value of a property.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.properties.get(name)?.text()
    }

    /// Returns the `-D` options, and then the properties in the file of `java.security.properties`. Java reads each
    /// name from only one of the two, but a protection means the same in both.
    pub fn settings(&self) -> impl Iterator<Item = (&str, &Setting)> {
        self.properties
            .iter()
            .chain(&self.security.properties)
            .map(|(name, setting)| (name.as_str(), setting))
    }

    /// Returns whether a comma-separated property has this element, or `None` if the property is not set.
    pub fn lists(&self, name: &str, element: &str) -> Option<bool> {
        Some(self.get(name)?.split(',').any(|listed| listed.trim() == element))
    }

    /// Fails if `jdk.sasl.disabledMechanisms` lists a SASL mechanism.
    pub fn check_mechanism(&self, mechanism: &str) -> Result<(), Unapplied> {
        let lists = |setting: &Setting| {
            setting.text().unwrap_or_default().split(',').any(|it| it.trim() == mechanism)
        };
        match self.settings().find(|(name, setting)| *name == "jdk.sasl.disabledMechanisms" && lists(setting))
        {
            Some((name, setting)) => Err(Unapplied::new(
                &setting.source,
                name,
                format!("disables {mechanism}; remove it from one of the two lists"),
            )),
            None => Ok(()),
        }
    }

    /// Checks the options that concern a server with any listeners, and returns the warnings to log.
    ///
    /// # Errors
    /// Fails if a file with options cannot be read, or if the options ask for Java's security manager.
    pub fn check_for_server(&self) -> Result<Vec<String>, Unapplied> {
        const MANAGER: &str = "java.security.manager";
        if let Some(unreadable) = self.unreadable.first() {
            return Err(unreadable.clone());
        }
        match self.properties.get(MANAGER).filter(|it| !matches!(it.text(), Some("allow" | "disallow"))) {
            Some(setting) => Err(Unapplied::unsupported(
                &setting.source,
                MANAGER,
                "Java's security policies are not enforced",
            )),
            None => Ok(self.warnings.iter().chain(&self.security.warning).cloned().collect()),
        }
    }
}

/// Returns the name and the value of a `-D` option.
fn property(option: &str) -> Option<(&str, &str)> {
    option.strip_prefix("-D").map(|property| property.split_once('=').unwrap_or((property, "")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_value_of_each_property_is_taken_and_hidden() {
        let properties = SystemProperties::parse(" \"-Xmx1g -Da=1\n-Dflag -Da=hunter2=x -javaagent:a=b\" ");
        assert_eq!([properties.get("a"), properties.get("flag")], [Some("hunter2=x"), Some("")]);
        assert!(!format!("{properties:?}").contains("hunter2"));
    }

    #[test]
    fn variables_take_precedence_as_on_the_command_line_of_each_program() {
        let winner = |program, set: &[&str]| {
            let system = SystemProperties::of_variables(program, &|name| {
                set.contains(&name).then(|| format!("-Da={name}"))
            });
            system.get("a").unwrap().to_owned()
        };
        let set = ["JDK_JAVA_OPTIONS", "KAFKA_JMX_OPTS", "KAFKA_OPTS", "EXTRA_ARGS", "JVMFLAGS"];
        assert_eq!(winner(Program::Client, &set[..2]), "KAFKA_JMX_OPTS");
        assert_eq!(winner(Program::Client, &set), "KAFKA_OPTS");
        assert_eq!(winner(Program::Node, &set), "EXTRA_ARGS");
        assert_eq!(winner(Program::ZooKeeper, &set), "JVMFLAGS");
        assert_eq!(winner(Program::Node, &["EXTRA_ARGS", "_JAVA_OPTIONS"]), "_JAVA_OPTIONS");
    }

    #[test]
    fn quotes_group_words_only_where_the_jvm_reads_them() {
        for (variable, options, expected) in [
            ("JAVA_TOOL_OPTIONS", "-Da='x y' -Db=1", "x y"),
            ("JDK_JAVA_OPTIONS", r#""-Da=x y" -ea "-Db=1""#, "x y"),
            ("JAVA_TOOL_OPTIONS", "-Da=it's -Db=1", "it's"),
            ("KAFKA_OPTS", "-Da='x' -Db=1", "'x'"),
            ("KAFKA_OPTS", "'-Da=x' '-Db=1'", "x"),
        ] {
            let system = SystemProperties::of_variables(Program::Node, &|name| {
                (name == variable).then(|| options.to_owned())
            });
            assert_eq!([system.get("a"), system.get("b")], [Some(expected), Some("1")], "{options}");
        }
    }

    #[test]
    fn argument_file_is_read_or_stops_a_server() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}-Da=\"x y\" # -Da=z\r\n-Djava.security.manager\r\n").unwrap();
        let option = format!("@{}", file.path().display());
        let error = || SystemProperties::parse(&option).check_for_server().unwrap_err().to_string();
        assert_eq!(SystemProperties::parse(&option).get("a"), Some("x y"));
        assert!(error().contains(", line 2: java.security.manager: "), "{}", error());
        drop(file);
        assert!(error().starts_with(&format!("KAFKA_OPTS: {option}: cannot read")), "{}", error());
    }
}
