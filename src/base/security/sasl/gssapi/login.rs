//! The client's side of GSSAPI: tools, and nodes that connect to each other.

use super::{NO_PROTECTION, SERVICE_KEY, keytab, profile};
use crate::security::kerberos::{Context, Initiated, Source, Tickets, ticket_cache_path};
use crate::security::sasl::jaas::{Entry, LoginModule};
use crate::security::sasl::{Lookup, Mechanism, SaslError, wrong};

/// Most people who read this have forgotten to name their mechanism.
pub const OTHER_MECHANISM: &str = "GSSAPI (Kerberos) needs Krb5LoginModule in sasl.jaas.config. For another mechanism, \
     set sasl.mechanism; between nodes, set sasl.mechanism.inter.broker.protocol and sasl.mechanism.controller.protocol";

/// Reads where the tickets come from.
pub fn tickets(entry: &Entry, keys: Lookup<'_>) -> Result<Tickets, SaslError> {
    if entry.module != LoginModule::Kerberos {
        return wrong(OTHER_MECHANISM);
    }
    let profile = profile(keys)?;
    let service = Mechanism::Gssapi.value(keys, SERVICE_KEY);
    let Some(service) = service.or_else(|| entry.option("serviceName").map(|name| name.0.clone())) else {
        return wrong(format!("GSSAPI needs the first part of the brokers' name in Kerberos: set {SERVICE_KEY}=kafka"));
    };
    let is_set = |name| entry.option(name).is_some_and(|value| value.0.eq_ignore_ascii_case("true"));
    let source = if is_set("useKeyTab") || !is_set("useTicketCache") {
        let (principal, path) = keytab(entry, &profile)?;
        Source::Keytab { path: (&*path).into(), principal }
    } else {
        let option = entry.option("ticketCache").map(|path| &*path.0);
        Source::Cache(ticket_cache_path(option, profile.ticket_cache()).map_err(SaslError::Configuration)?)
    };
    Ok(Tickets::new(source, profile, service.trim()))
}

/// One login on one connection.
pub enum GssapiLogin {
    /// The ticket is shown, and the server has to prove itself.
    Shown(Box<Initiated>),
    Agreed(Context),
    Over,
}

impl GssapiLogin {
    /// `host` is the broker's. [`Tickets::renew`] comes first.
    pub fn start(tickets: &Tickets, host: &str) -> Result<(Self, Vec<u8>), SaslError> {
        let grant = tickets.of(host).ok_or_else(|| SaslError::Peer(format!("there is no ticket for {host}")))?;
        let (initiated, message) = Initiated::new(&grant).map_err(SaslError::Peer)?;
        Ok((Self::Shown(Box::new(initiated)), message))
    }

    /// `None`: done.
    pub fn next(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, SaslError> {
        match std::mem::replace(self, Self::Over) {
            Self::Shown(initiated) => {
                *self = Self::Agreed(initiated.finish(message).map_err(SaslError::Peer)?);
                Ok(Some(Vec::new()))
            }
            Self::Agreed(mut context) => match context.unwrap(message).as_deref() {
                Some([layers, _, _, _]) if layers & 1 != 0 => context
                    .wrap(&NO_PROTECTION)
                    .map(Some)
                    .ok_or_else(|| SaslError::Peer("the cipher has failed".into())),
                Some(_) => Err(SaslError::Peer("the broker wants Kerberos to encrypt the messages".into())),
                None => Err(SaslError::Peer("the broker's message has a wrong checksum".into())),
            },
            Self::Over => Ok(None),
        }
    }
}
