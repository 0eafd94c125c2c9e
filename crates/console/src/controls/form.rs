//! Forms, and the flow of a change: show the form, optionally review, then apply or show the error.

use askama::Template;

use super::table::Table;
use crate::ui::blocks::Notice;
use crate::ui::cell::{Cell, Tone};
use crate::ui::page::Page;
use crate::visit::{Outcome, Visit};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// An `input` element of this type.
    Input(&'static str),
    Lines,
    Select,
    Checkbox,
    /// Any number of checkboxes with one name.
    Choices,
}

struct Choice {
    value: String,
    label: String,
    is_selected: bool,
}

#[derive(Template)]
#[template(path = "field.html")]
pub struct Field {
    kind: Kind,
    name: &'static str,
    label: String,
    value: String,
    placeholder: String,
    help: String,
    choices: Vec<Choice>,
    is_required: bool,
    is_half: bool,
    rows: usize,
}

impl Field {
    fn new(kind: Kind, name: &'static str, label: &str) -> Self {
        let (value, placeholder, help, choices) = Default::default();
        let label = label.to_owned();
        Self {
            kind,
            name,
            label,
            value,
            placeholder,
            help,
            choices,
            is_required: false,
            is_half: false,
            rows: 0,
        }
    }

    pub fn text(name: &'static str, label: &str) -> Self {
        Self::new(Kind::Input("text"), name, label)
    }

    pub fn number(name: &'static str, label: &str) -> Self {
        Self::new(Kind::Input("number"), name, label)
    }

    /// Returns a field whose value is never sent back to the browser.
    pub fn password(name: &'static str, label: &str) -> Self {
        Self::new(Kind::Input("password"), name, label)
    }

    pub fn lines(name: &'static str, label: &str, rows: usize) -> Self {
        Self { rows, ..Self::new(Kind::Lines, name, label) }
    }

    pub fn checkbox(name: &'static str, label: &str) -> Self {
        Self::new(Kind::Checkbox, name, label)
    }

    /// Returns a drop-down list of values with their labels.
    pub fn select<V: ToString, L: ToString>(
        name: &'static str,
        label: &str,
        choices: impl IntoIterator<Item = (V, L)>,
    ) -> Self {
        let choice = |(value, label): (V, L)| Choice {
            value: value.to_string(),
            label: label.to_string(),
            is_selected: false,
        };
        Self { choices: choices.into_iter().map(choice).collect(), ..Self::new(Kind::Select, name, label) }
    }

    /// Turns a drop-down list into checkboxes.
    pub fn multiple(self) -> Self {
        Self { kind: Kind::Choices, ..self }
    }

    /// Sets the initial value. A checkbox is checked if it has any.
    pub fn value(self, value: impl ToString) -> Self {
        Self { value: value.to_string(), ..self }
    }

    pub fn placeholder(self, text: impl Into<String>) -> Self {
        Self { placeholder: text.into(), ..self }
    }

    pub fn help(self, text: impl Into<String>) -> Self {
        Self { help: text.into(), ..self }
    }

    pub fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    /// Lets the field share its line with the next one.
    pub fn half(self) -> Self {
        Self { is_half: true, ..self }
    }

    /// Fills in what the request has sent for this field.
    pub fn filled(mut self, visit: &Visit) -> Self {
        let sent = visit.params.all(self.name);
        if (visit.is_post || !sent.is_empty()) && self.kind != Kind::Input("password") {
            self.value = sent.first().copied().unwrap_or_default().to_owned();
        }
        for choice in &mut self.choices {
            choice.is_selected = choice.value == self.value || sent.contains(&choice.value.as_str());
        }
        self
    }
}

#[derive(Template)]
#[template(path = "form.html")]
pub struct Form<'a> {
    visit: &'a Visit,
    is_post: bool,
    text: String,
    facts: Vec<(&'static str, Cell)>,
    hidden: Vec<(String, String)>,
    fields: Vec<Field>,
    button: &'static str,
    is_dangerous: bool,
    /// The target of the link that leaves the form.
    cancel: String,
}

impl<'a> Form<'a> {
    /// Returns a form that posts to the current path.
    pub fn new(visit: &'a Visit, button: &'static str, cancel: impl Into<String>) -> Self {
        let (text, facts, hidden, fields) = Default::default();
        Self {
            visit,
            is_post: true,
            text,
            facts,
            hidden,
            fields,
            button,
            is_dangerous: false,
            cancel: cancel.into(),
        }
    }

    /// Returns the form that sends the submitted fields again, with the confirmation.
    pub fn review(visit: &'a Visit, button: &'static str, cancel: impl Into<String>) -> Self {
        let sent = visit.params.fields.iter().filter(|(name, _)| name != "csrf").cloned();
        Self { hidden: sent.collect(), ..Self::new(visit, button, cancel) }.hidden("confirmed", "yes")
    }

    /// Makes the form a query, which changes nothing.
    pub fn query(self) -> Self {
        Self { is_post: false, ..self }
    }

    pub fn text(self, text: impl Into<String>) -> Self {
        Self { text: text.into(), ..self }
    }

    pub fn fact(mut self, label: &'static str, value: Cell) -> Self {
        self.facts.push((label, value));
        self
    }

    pub fn hidden(mut self, name: &str, value: impl ToString) -> Self {
        self.hidden.retain(|(other, _)| other != name);
        self.hidden.push((name.to_owned(), value.to_string()));
        self
    }

    /// Passes these parameters of the request on as hidden fields.
    pub fn keep(self, names: &[&str]) -> Self {
        let params = &self.visit.params;
        names
            .iter()
            .filter(|name| params.has(name))
            .fold(self, |form, name| form.hidden(name, params.get(name)))
    }

    pub fn field(mut self, field: Field) -> Self {
        self.fields.push(field.filled(self.visit));
        self
    }

    pub fn dangerous(self) -> Self {
        Self { is_dangerous: true, ..self }
    }

    fn is_disabled(&self) -> bool {
        self.is_post && self.visit.is_read_only()
    }

    /// Returns the page on which a change is confirmed. `details` follow the form.
    pub fn confirm_on(self, page: Page, details: Option<Table>) -> Outcome {
        Ok(details.into_iter().fold(page.with(self), Page::with).into())
    }

    /// Shows the form on `page`, or runs `change` if it was submitted. A failure shows the form again, with its values.
    pub async fn submit(self, page: Page, change: impl Future<Output = Outcome>) -> Outcome {
        if !self.visit.is_post {
            return Ok(page.with(self).into());
        }
        match change.await {
            Err(failure) if !failure.is_authentication => {
                let notice = Notice::new(Tone::Bad, failure.title).lines([failure.message]);
                Ok(page.status(failure.status).with(notice).with(self).into())
            }
            outcome => outcome,
        }
    }
}
