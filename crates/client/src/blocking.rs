//! Blocking versions of the producer, the consumers and the admin client, for programs without an async executor.
//!
//! Their methods block the calling thread. Use [`block_on`] for any other future of this crate. Do not call anything in
//! this module on an executor thread: it would block that thread's other tasks.

mod admin;
mod consumer;
mod producer;
mod share_consumer;

pub use crate::executor::block_on;
pub use admin::Admin;
pub use consumer::Consumer;
pub use producer::Producer;
pub use share_consumer::ShareConsumer;
