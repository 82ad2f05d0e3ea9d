//! APIs for logins, users, delegation tokens and ACLs.

pub mod acls;
pub mod alter_user_scram_credentials;
pub mod delegation_tokens;
pub mod describe_user_scram_credentials;
pub mod page_login;
pub mod sasl;
