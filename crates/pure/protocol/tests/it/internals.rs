//! Tests of single modules, under their paths. As unit tests, they would compile the crate a second time.

mod api {
    mod fetch_references;
}
mod api_key;
mod error_response;
mod fetch_encoder;
mod header;
mod message;
mod produce_encoder;
mod request_key;
mod str;
mod tree;
mod wire {
    mod encoder;
}
