//! The commands that a test broker's thread receives.

use std::time::Duration;

use tokio::sync::oneshot;

#[derive(Debug)]
pub(crate) enum Command {
    Advance(Duration, oneshot::Sender<()>),
    Stop,
    Kill,
}
