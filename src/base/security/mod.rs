//! Who a caller is, and what it may do: TLS, SASL, principals and ACLs. Also the way to other nodes, with encryption and login.
//!
//! Knows no topic or handler. `api/request/access.rs` asks here for each request.

pub mod acl;
pub mod acls;
pub mod authorizer;
pub mod delegation_token;
pub mod dial;
#[cfg(test)]
mod fuzz;
pub mod http;
mod java_regex;
pub mod kerberos;
pub mod principal;
pub mod read_ahead;
pub mod sasl;
pub mod tls;
