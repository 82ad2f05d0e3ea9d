//! Kafka's `ssl.*` keys with a small set of values: versions, cipher suites, who needs a certificate.

use super::TlsError;
use super::inputs::Inputs;
use super::java::{self, Side};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion, version};

pub const CIPHER_SUITES: &str = "ssl.cipher.suites";
const ENABLED_PROTOCOLS: &str = "ssl.enabled.protocols";
const PROTOCOL: &str = "ssl.protocol";
const CLIENT_AUTH: &str = "ssl.client.auth";
const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";

/// The engines of Kafka itself. They do the same as Ottla.
const ENGINES: &[&str] = &[
    "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory",
    "org.apache.kafka.common.security.ssl.CommonNameLoggingSslEngineFactory",
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientAuth {
    None,
    Requested,
    Required,
}

/// The cipher suites, and refuses keys that only Java can honour.
pub fn provider(inputs: &Inputs, side: Side) -> Result<CryptoProvider, TlsError> {
    if let Some(class) = inputs.get("ssl.engine.factory.class").filter(|class| !ENGINES.contains(class)) {
        let problem = format!("is the Java class {class}, which Ottla cannot run: remove the key");
        return Err(TlsError::Key { key: "ssl.engine.factory.class", problem });
    }
    if let Some(provider) = inputs.get("ssl.provider").filter(|provider| *provider != "SunJSSE") {
        let problem = format!("is {provider}, which exists only in Java. Ottla has its own TLS: remove the key");
        return Err(TlsError::Key { key: "ssl.provider", problem });
    }
    let mut provider = aws_lc_rs::default_provider();
    // Clients guess a smaller group first. With another one, each handshake takes one more round, and twice the processor time.
    provider.kx_groups.sort_by_key(|group| group.name() == rustls::NamedGroup::secp384r1);
    inputs.java.check_algorithms(side)?;
    if let Some(wanted) = inputs.java.get(java::NAMED_GROUPS) {
        let name = |group: rustls::NamedGroup| format!("{group:?}");
        let known: Vec<_> = provider.kx_groups.iter().map(|group| name(group.name())).collect();
        provider.kx_groups.retain(|group| list(wanted).any(|one| one.eq_ignore_ascii_case(&name(group.name()))));
        if provider.kx_groups.is_empty() {
            let problem = format!("has no group that Ottla knows. It knows {}", known.join(", "));
            return Err(TlsError::Key { key: java::NAMED_GROUPS, problem });
        }
    }
    let of_java = || Some((side.cipher_suites(), inputs.java.get(side.cipher_suites())?));
    let own = inputs.get(CIPHER_SUITES).map(|wanted| (CIPHER_SUITES, wanted));
    let Some((key, wanted)) = own.or_else(of_java) else { return Ok(provider) };
    let known = std::mem::take(&mut provider.cipher_suites);
    provider.cipher_suites =
        list(wanted).filter_map(|name| known.iter().find(|suite| java_name(suite) == name).copied()).collect();
    if provider.cipher_suites.is_empty() {
        let names: Vec<_> = known.iter().map(java_name).collect();
        let problem = format!("has no cipher suite that Ottla knows. It knows {}", names.join(", "));
        return Err(TlsError::Key { key, problem });
    }
    Ok(provider)
}

fn java_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Versions that Java has switched off, such as `TLSv1.1`, may be in the list, but have no effect.
pub fn server_versions(inputs: &Inputs) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let mut versions = vec![&version::TLS13, &version::TLS12];
    if let Some(wanted) = inputs.get(ENABLED_PROTOCOLS) {
        versions.retain(|version| list(wanted).any(|name| name == protocol_name(version)));
        if versions.is_empty() {
            let problem = format!("is {wanted}, but Ottla speaks only TLSv1.2 and TLSv1.3");
            return Err(TlsError::Key { key: ENABLED_PROTOCOLS, problem });
        }
    }
    Ok(versions)
}

/// Kafka's clients do not use TLS 1.3 if `ssl.protocol` is TLSv1.2.
pub fn client_versions(inputs: &Inputs) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let mut versions = server_versions(inputs)?;
    if inputs.get(PROTOCOL) == Some("TLSv1.2") {
        versions.retain(|version| protocol_name(version) == "TLSv1.2");
    }
    if versions.is_empty() {
        let problem = format!("is TLSv1.2, which {ENABLED_PROTOCOLS} does not have");
        return Err(TlsError::Key { key: PROTOCOL, problem });
    }
    Ok(versions)
}

fn protocol_name(version: &SupportedProtocolVersion) -> &'static str {
    if *version == version::TLS13 { "TLSv1.3" } else { "TLSv1.2" }
}

pub fn client_auth(inputs: &Inputs) -> Result<ClientAuth, TlsError> {
    match inputs.get(CLIENT_AUTH).map(str::to_ascii_lowercase).as_deref() {
        None | Some("none") => Ok(ClientAuth::None),
        Some("requested") => Ok(ClientAuth::Requested),
        Some("required") => Ok(ClientAuth::Required),
        Some(other) => {
            let problem = format!("is {other}: expected none, requested or required");
            Err(TlsError::Key { key: CLIENT_AUTH, problem })
        }
    }
}

/// Whether the certificate of a server must be for its host name. An empty value switches that off.
pub fn checks_host(inputs: &Inputs) -> Result<bool, TlsError> {
    match inputs.get_even_empty(HOST_CHECK) {
        Some("") => Ok(false),
        None => Ok(true),
        Some(algorithm) if algorithm.eq_ignore_ascii_case("https") => Ok(true),
        Some(other) => {
            let problem = format!("is {other}: expected https, or nothing to check no host name");
            Err(TlsError::Key { key: HOST_CHECK, problem })
        }
    }
}
