//! The audit log: who did what, and which rule allowed or refused it. It has a log target of its own, so people can keep it apart, or turn it off.
//!
//! Never contains a secret. Texts from clients are logged as strings, which the log quotes: a name with a new line in it must not look like another entry.

use std::net::IpAddr;
use std::sync::LazyLock;
use tracing::{debug, enabled, info};

use super::context::{Connection, RequestContext};
use crate::security::acl::Acl;
use crate::security::authorizer::{Asked, Rule};
use crate::security::sasl::Mechanism;
use crate::types::log_limit::LogLimit;

/// The logger `ottla.audit`.
pub const TARGET: &str = "ottla::audit";

/// Limits refusals only: a client can cause many of them.
static LOG_LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// Somebody has asked to do something.
pub fn asked(api: impl Fn() -> String, asked: &Asked<'_>, rule: &Rule<'_>) {
    let Asked { principal, host, operation, resource_type, resource } = asked;
    let texts = || (principal.to_string(), rule.to_string(), api());
    if rule.allows() {
        if enabled!(target: TARGET, tracing::Level::DEBUG) {
            let (principal, rule, api) = texts();
            debug!(target: TARGET, principal, %host, ?operation, ?resource_type, resource, api, rule, "allowed");
        }
    } else if let Some(suppressed) = LOG_LIMIT.pass(&(principal, host, operation, resource_type, resource)) {
        let (principal, rule, api) = texts();
        info!(target: TARGET, principal, %host, ?operation, ?resource_type, resource, api, rule, suppressed, "denied");
    }
}

pub fn logged_in(connection: &Connection, mechanism: Mechanism, is_by_token: bool) {
    let host = connection.client_address.ip().to_canonical();
    debug!(target: TARGET, principal = connection.principal().to_string(), %host, %mechanism, is_by_token, "logged in");
}

/// The principal and the address of a request's sender.
fn sender(context: &RequestContext) -> (String, IpAddr) {
    let principal = context.principal.as_ref().map_or_else(|| "this cluster".to_owned(), ToString::to_string);
    (principal, context.connection.client_address.ip().to_canonical())
}

/// `what`: created or deleted.
pub fn acls_changed<'a>(context: &RequestContext, acls: impl IntoIterator<Item = &'a Acl>, what: &str) {
    let (principal, host) = sender(context);
    for acl in acls {
        info!(target: TARGET, principal, %host, acl = acl.to_string(), "ACL {what}");
    }
}

pub fn changed_in_console(context: &RequestContext, what: &str, error: Option<&str>) {
    let (principal, host) = sender(context);
    match error {
        None => info!(target: TARGET, principal, %host, what, "changed in the console"),
        Some(error) => info!(target: TARGET, principal, %host, what, error, "change in the console failed"),
    }
}

pub fn nodes_changed(context: &RequestContext, what: &str, warnings: &[String]) {
    let (principal, host) = sender(context);
    info!(target: TARGET, principal, %host, what, ?warnings, "nodes changed");
}

pub fn credential_changed(context: &RequestContext, user: &str, mechanism: Mechanism, is_set: bool) {
    let (principal, host) = sender(context);
    let what = if is_set { "set" } else { "deleted" };
    info!(target: TARGET, principal, %host, user, %mechanism, "credential {what}");
}
