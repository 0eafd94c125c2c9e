//! Prometheus's text format, version 0.0.4.
//!
//! The names of Kafka's dashboards break the conventions that client libraries enforce, and a page can have 100,000
//! lines. So a partition's labels are escaped once, and a line is a few copies.

use std::fmt::Write;

/// The media type of a page.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A page that is being written. All samples of a name must be written together.
#[derive(Default)]
pub struct Page(String);

/// The samples of one name.
pub struct Family<'a> {
    text: &'a mut String,
    name: &'a str,
}

/// The escaped labels of a series, without their braces.
#[derive(Clone, Debug, Default)]
pub struct Labels(String);

/// The value of a sample or of a label.
pub trait Value {
    fn write(self, text: &mut String);
}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        impl Value for $integer {
            fn write(self, text: &mut String) {
                text.push_str(itoa::Buffer::new().format(self));
            }
        }
    )*};
}
integers!(i32, i64, u64, usize);

impl Value for bool {
    fn write(self, text: &mut String) {
        text.push(if self { '1' } else { '0' });
    }
}

/// The number must be finite.
impl Value for f64 {
    fn write(self, text: &mut String) {
        // Writing to a string cannot fail.
        let _ = write!(text, "{self}");
    }
}

impl Value for &str {
    fn write(mut self, text: &mut String) {
        while let Some(at) = self.bytes().position(|byte| matches!(byte, b'\\' | b'"' | b'\n')) {
            text.push_str(&self[..at]);
            text.push('\\');
            text.push_str(if self.as_bytes()[at] == b'\n' { "n" } else { &self[at..=at] });
            self = &self[at + 1..];
        }
        text.push_str(self);
    }
}

impl Labels {
    pub const NONE: &Self = &Self(String::new());

    /// Returns a single label.
    pub fn of(name: &str, value: impl Value) -> Self {
        Self::NONE.and(name, value)
    }

    /// Returns these labels and one more.
    pub fn and(&self, name: &str, value: impl Value) -> Self {
        let mut text = String::with_capacity(self.0.len() + name.len() + 32);
        text.extend([self.0.as_str(), if self.0.is_empty() { "" } else { "," }, name, "=\""]);
        value.write(&mut text);
        text.push('"');
        Self(text)
    }
}

impl Page {
    pub fn gauge<'a>(&'a mut self, name: &'a str, help: &str) -> Family<'a> {
        self.family(name, "gauge", help)
    }

    pub fn counter<'a>(&'a mut self, name: &'a str, help: &str) -> Family<'a> {
        self.family(name, "counter", help)
    }

    pub fn histogram<'a>(&'a mut self, name: &'a str, help: &str) -> Family<'a> {
        self.family(name, "histogram", help)
    }

    fn family<'a>(&'a mut self, name: &'a str, kind: &str, help: &str) -> Family<'a> {
        self.0.extend(["# HELP ", name, " ", help, "\n# TYPE ", name, " ", kind, "\n"]);
        Family { text: &mut self.0, name }
    }

    pub fn finish(self) -> String {
        self.0
    }
}

impl Family<'_> {
    /// Writes the sample without labels.
    pub fn value(&mut self, value: impl Value) {
        self.sample(Labels::NONE, value);
    }

    pub fn sample(&mut self, labels: &Labels, value: impl Value) {
        self.suffixed("", labels, value);
    }

    /// Writes a sample for each pair of labels and value.
    pub fn samples<'l, V: Value>(&mut self, samples: impl IntoIterator<Item = (&'l Labels, V)>) {
        samples.into_iter().for_each(|(labels, value)| self.sample(labels, value));
    }

    /// Writes a sample of a histogram, whose name has a suffix such as `_bucket`.
    pub fn suffixed(&mut self, suffix: &str, labels: &Labels, value: impl Value) {
        self.text.push_str(self.name);
        self.text.push_str(suffix);
        if !labels.0.is_empty() {
            self.text.push('{');
            self.text.push_str(&labels.0);
            self.text.push('}');
        }
        self.text.push(' ');
        value.write(self.text);
        self.text.push('\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_cannot_end_their_label_or_line() {
        let mut page = Page::default();
        let mut family = page.gauge("lag", "Help.");
        family.value(0.25);
        family.sample(&Labels::of("group", "ü\"} 1\nup{a=\"\\").and("partition", 3), -1);
        let sample = r#"lag{group="ü\"} 1\nup{a=\"\\",partition="3"} -1"#;
        assert_eq!(page.finish(), format!("# HELP lag Help.\n# TYPE lag gauge\nlag 0.25\n{sample}\n"));
    }
}
