//! The raw requests with which the security tests prepare and inspect a node.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_e2e::batch::Batch;
use ottla_e2e::wire::{Body, Connection, Cursor, Header, request};

/// A resource type of ACLs.
#[derive(Clone, Copy)]
pub enum Resource {
    Topic = 2,
    Group = 3,
}

/// A delegation token, as a SCRAM login uses it.
#[derive(Clone, Debug)]
pub struct Token {
    /// The name of its user.
    pub owner: String,
    pub id: String,
    /// In base64.
    pub hmac: String,
}

/// Allows a user all operations on one resource, by CreateAcls version 1.
pub fn allow(connection: &mut Connection, user: &str, resource: Resource, name: &str) -> Result<()> {
    let (literal, all, allow) = (3, 2, 3);
    let pattern = Body::new().i32(1).i8(resource as i8).string(name).i8(literal);
    let body = pattern.string(&format!("User:{user}")).string("*").i8(all).i8(allow);
    let response = connection.query(&request(30, 1, 1, Header::Plain, body))?;
    let mut cursor = Cursor(&response);
    let (_throttle, _count, error, message) = (cursor.i32()?, cursor.i32()?, cursor.i16()?, cursor.string()?);
    ensure!(error == 0, "CreateAcls: error {error}: {message}");
    Ok(())
}

/// Creates a token for the user of this connection, by CreateDelegationToken version 1.
pub fn create_token(connection: &mut Connection) -> Result<Token> {
    let response = connection.query(&request(38, 1, 1, Header::Plain, Body::new().i32(0).i64(-1)))?;
    let mut cursor = Cursor(&response);
    let error = cursor.i16()?;
    ensure!(error == 0, "CreateDelegationToken: error {error}");
    let (_type, owner, _timestamps) = (cursor.string()?, cursor.string()?, cursor.take(24)?);
    Ok(Token { owner, id: cursor.string()?, hmac: STANDARD.encode(cursor.bytes()?) })
}

/// Returns the undecoded response to DescribeConfigs version 1 for all configs of broker 1, with their synonyms.
pub fn describe_broker(connection: &mut Connection) -> Result<Vec<u8>> {
    connection.query(&request(32, 1, 1, Header::Plain, Body::new().i32(1).i8(4).string("1").i32(-1).i8(1)))
}

/// Sends one record to partition 0 by Produce version 3. Returns the error code and the throttle time in milliseconds.
pub fn produce(connection: &mut Connection, topic: &str, value: &[u8]) -> Result<(i16, i32)> {
    let body = Body::new().i16(-1).i16(1).i32(10_000).i32(1).string(topic).i32(1).i32(0);
    let response =
        connection.query(&request(0, 3, 1, Header::Plain, body.bytes(&Batch::of(&[value]).encode())))?;
    let mut cursor = Cursor(&response);
    let (_topics, _name, _partitions_and_index) = (cursor.i32()?, cursor.string()?, cursor.take(8)?);
    let (error, _offset_and_time) = (cursor.i16()?, cursor.take(16)?);
    Ok((error, cursor.i32()?))
}

/// Connects to a `SASL_PLAINTEXT` listener with an OAuth token.
pub fn connect_with_token(address: SocketAddr, token: &str) -> Result<Connection> {
    let mut connection = Connection::open(address, super::TIMEOUT)?;
    present_token(&mut connection, token).map(|()| connection)
}

/// Authenticates or re-authenticates with an OAuth token, by SaslHandshake and SaslAuthenticate version 1.
pub fn present_token(connection: &mut Connection, token: &str) -> Result<()> {
    let response = connection.query(&request(17, 1, 1, Header::Plain, Body::new().string("OAUTHBEARER")))?;
    ensure!(Cursor(&response).i16()? == 0, "the listener does not have OAUTHBEARER");
    let message = format!("n,,\x01auth=Bearer {token}\x01\x01");
    let response =
        connection.query(&request(36, 1, 1, Header::Plain, Body::new().bytes(message.as_bytes())))?;
    let mut cursor = Cursor(&response);
    let (error, message, challenge) =
        (cursor.i16()?, cursor.string()?, String::from_utf8_lossy(cursor.bytes()?));
    ensure!(error == 0 && challenge.is_empty(), "the token was rejected: {message}{challenge}");
    Ok(())
}
