//! The limit on the denials that the audit log records, so that a flood of them cannot fill a disk.
//!
//! The first denial opens a window. When the window ends, the log reports how many denials it has omitted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_runtime::log_levels::AUDIT;
use parking_lot::Mutex;

pub const WINDOW: Duration = Duration::from_secs(10);
/// The most denials that are logged per window, and the most principals whose denials are counted separately.
pub const DENIALS_MAX: usize = 200;
/// The most denials of one principal that are logged per window. The rest of the budget remains for the others.
pub const PRINCIPAL_DENIALS_MAX: usize = 50;

/// The denials of the current window, if one is open.
#[derive(Default)]
pub struct DenialBudget(pub Arc<Mutex<Option<Window>>>);

#[derive(Default)]
pub struct Window {
    pub logged: usize,
    pub by_principal: BTreeMap<String, Counts>,
    /// The denials of the principals that `by_principal` had no room for.
    pub omitted_of_others: usize,
}

#[derive(Default)]
pub struct Counts {
    logged: usize,
    pub omitted: usize,
}

impl DenialBudget {
    /// Counts a denial, and returns whether it may be logged. Must be called inside a runtime.
    pub fn admit(&self, principal: &str) -> bool {
        let mut window = self.0.lock();
        let window = window.get_or_insert_with(|| {
            let shared = Arc::clone(&self.0);
            tokio::spawn(async move {
                tokio::time::sleep(WINDOW).await;
                let ended = shared.lock().take();
                drop(ended);
            });
            Window::default()
        });
        if window.by_principal.len() < DENIALS_MAX && !window.by_principal.contains_key(principal) {
            window.by_principal.insert(principal.to_owned(), Counts::default());
        }
        match window.by_principal.get_mut(principal) {
            Some(counts) if counts.logged < PRINCIPAL_DENIALS_MAX && window.logged < DENIALS_MAX => {
                counts.logged += 1;
                window.logged += 1;
                return true;
            }
            Some(counts) => counts.omitted += 1,
            None => window.omitted_of_others += 1,
        }
        false
    }
}

/// Reports the omitted denials, also if the node stops before the window ends.
impl Drop for Window {
    fn drop(&mut self) {
        for (principal, counts) in self.by_principal.iter().filter(|(_, counts)| counts.omitted > 0) {
            let (principal, count) = (principal.as_str(), counts.omitted);
            tracing::warn!(target: AUDIT, principal, count, "audit: omitted denials of the last {}s", WINDOW.as_secs());
        }
        if let count @ 1.. = self.omitted_of_others {
            tracing::warn!(
                target: AUDIT, count,
                "audit: omitted denials of other principals of the last {}s", WINDOW.as_secs()
            );
        }
    }
}
