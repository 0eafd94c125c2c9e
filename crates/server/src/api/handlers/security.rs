//! The APIs for logins, credentials and ACLs.

pub mod alter_user_scram_credentials;
pub mod caller_address;
pub mod create_acls;
pub mod delegation_tokens;
pub mod delete_acls;
pub mod describe_acls;
pub mod describe_user_scram_credentials;
pub mod sasl_authenticate;
pub mod sasl_handshake;
