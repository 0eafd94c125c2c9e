//! The APIs that only Ottla serves.

use ottla_client::blocking::block_on;
use ottla_client::protocol::api::mirrors::MirrorsRequest;
use ottla_client::{Client, Target};

use crate::{Bootstrap, start};

#[test]
fn mirrors_is_sent_on_a_connection_that_was_opened_while_no_mirror_existed() {
    let broker = start("");
    let client = Client::new(&broker.config()).unwrap();
    let response = block_on(client.call_private(Target::Any, MirrorsRequest::default())).unwrap();
    assert_eq!((response.error_code, response.mirrors.len()), (0, 0));
}
