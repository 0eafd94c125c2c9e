//! Links inside the console.

/// A path with query parameters, which are encoded when it becomes a string.
#[derive(Clone, Debug)]
pub struct Url {
    path: String,
    pub query: Vec<(String, String)>,
}

impl Url {
    pub fn new(path: &str) -> Self {
        Self { path: path.to_owned(), query: Vec::new() }
    }

    /// Returns a page of a topic. `page` is empty or starts with a slash.
    pub fn topic(name: &str, page: &str) -> Self {
        Self::new(&format!(
            "/topics/{}{page}",
            String::from_iter(form_urlencoded::byte_serialize(name.as_bytes()))
        ))
    }

    /// Returns a page of a group, like [`Self::topic`].
    pub fn group(id: &str, page: &str) -> Self {
        Self::new(&format!("/group{page}")).with("id", id)
    }

    pub fn broker(id: impl std::fmt::Display) -> Self {
        Self::of_broker(id, "")
    }

    /// Returns a page of a broker, like [`Self::topic`].
    pub fn of_broker(id: impl std::fmt::Display, page: &str) -> Self {
        Self::new(&format!("/brokers/{id}{page}"))
    }

    /// Sets a parameter. An empty value removes it.
    pub fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.query.retain(|(other, _)| other != name);
        self.query.extend(Some((name.to_owned(), value.to_string())).filter(|(_, value)| !value.is_empty()));
        self
    }

    pub fn path(&self) -> &str {
        &self.path
    }
}

impl From<Url> for String {
    fn from(Url { path, query }: Url) -> Self {
        match form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish() {
            query if query.is_empty() => path,
            query => format!("{path}?{query}"),
        }
    }
}
