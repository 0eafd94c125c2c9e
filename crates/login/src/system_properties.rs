//! Java system properties, which Kafka's scripts take from `KAFKA_OPTS`.

use std::collections::BTreeMap;
use std::env;

use ottla_auth::Secret;

/// The `-Dname=value` options of a JVM command line. Values may be passwords, so `Debug` hides them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SystemProperties(BTreeMap<String, Secret>);

impl SystemProperties {
    /// Parses JVM options, split at white space as by Kafka's scripts. The last value of a property takes effect.
    pub fn parse(jvm_options: &str) -> Self {
        // Environment files of Docker and systemd often leave the quotes around the options in the value.
        let options = jvm_options.trim();
        let unquoted =
            ['"', '\''].into_iter().find_map(|quote| options.strip_prefix(quote)?.strip_suffix(quote));
        let properties =
            unquoted.unwrap_or(options).split_whitespace().filter_map(|word| word.strip_prefix("-D"));
        let pairs = properties.map(|property| property.split_once('=').unwrap_or((property, "")));
        Self(pairs.map(|(name, value)| (name.to_owned(), value.into())).collect())
    }

    /// Reads `JAVA_TOOL_OPTIONS` and then `KAFKA_OPTS`, on top of the JVM's `user.home`, `user.name` and `user.dir`.
    pub fn from_env() -> Self {
        let directory = env::current_dir().ok().and_then(|path| path.into_os_string().into_string().ok());
        let builtin = [
            ("user.home", env::var("HOME").ok()),
            ("user.name", env::var("USER").ok()),
            ("user.dir", directory),
        ];
        let mut properties: BTreeMap<_, _> =
            builtin.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.into()))).collect();
        for variable in ["JAVA_TOOL_OPTIONS", "KAFKA_OPTS"] {
            properties.extend(Self::parse(&env::var_os(variable).unwrap_or_default().to_string_lossy()).0);
        }
        Self(properties)
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(Secret::expose)
    }

    /// Returns whether a comma-separated property has this element, or `None` if the property is not set.
    pub(crate) fn lists(&self, name: &str, element: &str) -> Option<bool> {
        Some(self.get(name)?.split(',').any(|listed| listed.trim() == element))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_value_of_each_property_is_taken_and_hidden() {
        let properties = SystemProperties::parse(" \"-Xmx1g -Da=1\n-Dflag -Da=hunter2=x -javaagent:a=b\" ");
        assert_eq!([properties.get("a"), properties.get("flag")], [Some("hunter2=x"), Some("")]);
        assert_eq!(format!("{properties:?}"), r#"SystemProperties({"a": [hidden], "flag": [hidden]})"#);
    }
}
