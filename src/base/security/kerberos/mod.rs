//! Kerberos 5 (RFC 4120), as far as SASL's GSSAPI needs it: AES only, and no encryption of what comes after the login.
//!
//! ```text
//! server: keytab                -> Acceptor -> Context
//! client: keytab or ticket cache -> Tickets -> Initiated -> Context, which wraps SASL's last messages
//! ```

mod accept;
mod context;
mod der;
mod encryption;
mod keytab;
mod principal;
mod profile;
mod ticket_cache;
mod tickets;

pub use accept::Acceptor;
#[cfg(test)]
pub use accept::tests;
pub use context::Context;
pub use principal::{LocalRules, Principal, RULES_KEY};
pub use profile::Profile;
pub use ticket_cache::path as ticket_cache_path;
pub use tickets::{Initiated, Source, TicketError, Tickets};
