//! Detects that the cluster has changed between a form and its submission.

use std::hash::{DefaultHasher, Hash, Hasher};

use axum::http::StatusCode;

use crate::failure::Failure;
use crate::ui::blocks::Notice;
use crate::ui::cell::Tone;
use crate::ui::page::Page;
use crate::visit::Visit;

const CHANGED: &str = "The cluster has changed since the review";

/// Identifies what a form has shown. The field `plan` has that of a plan, and `basis` that of the state to be changed.
pub struct Fingerprint(pub String);

impl Fingerprint {
    pub fn of(shown: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        shown.hash(&mut hasher);
        Self(hasher.finish().to_string())
    }

    /// Returns the value for the field `basis`, or fails if a form with another one has been submitted.
    pub fn basis(visit: &Visit, state: impl Hash) -> Result<String, Failure> {
        let Self(basis) = Self::of(state);
        if visit.is_post && visit.params.find("basis").is_some_and(|sent| sent != basis) {
            return Err(Failure::new(
                StatusCode::CONFLICT,
                CHANGED,
                "Nothing was done. Start the change again.",
            ));
        }
        Ok(basis)
    }

    /// Returns whether exactly this plan was confirmed.
    pub fn is_confirmed(&self, visit: &Visit) -> bool {
        visit.is_confirmed() && visit.params.get("plan") == self.0
    }

    /// Says so on the review if another plan was confirmed.
    pub fn warn_on(&self, visit: &Visit, page: Page) -> Page {
        let notice =
            Notice::new(Tone::Warn, CHANGED).lines(["Nothing was done. Review the new plan.".to_owned()]);
        if visit.is_confirmed() { page.with(notice) } else { page }
    }
}
