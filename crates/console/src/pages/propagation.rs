//! Waits until a change can be read back, so that the page after a form shows it.
//!
//! Brokers apply a change only after the controller has committed it, and Apache Kafka responds before they have.

use ottla_model::ErrorCode;

use crate::visit::Visit;

/// Repeats `read` until `is_visible` accepts its result. Gives up after the visit's detail timeout or an error that is
/// not retriable, because the change has been made either way.
pub async fn settle<T, F>(visit: &Visit, read: impl Fn() -> F, is_visible: impl Fn(T) -> bool)
where
    F: Future<Output = ottla_client::Result<T>>,
{
    let attempt = |_| async {
        let state = read().await?;
        if is_visible(state) { Ok(()) } else { Err(ErrorCode::LeaderNotAvailable.into()) }
    };
    let _ = visit.admin().client().retry(visit.detail_timeout(), "reading a change back", attempt).await;
}
