//! Variables for TLS and SASL that are not named after their keys: bitnami's, Java's login file, and names of listeners
//! with too few underscores.

use super::{ContainerImage, Reading};
use crate::config::broker::broker_key;
use crate::config::{ConfigError, Origin, java_options};
use std::fmt;
use std::path::{Path, PathBuf};

/// The images copy mounted files from the second folder to the first.
const BITNAMI_CERTIFICATES: &str = "/opt/bitnami/kafka/config/certs";
const BITNAMI_FOLDER: &str = "/bitnami/kafka/config";

const TRUSTSTORE_FILE: &str = "KAFKA_TLS_TRUSTSTORE_FILE";

const MECHANISMS: &[&str] = &["plain", "scram-sha-256", "scram-sha-512", "oauthbearer", "gssapi"];

/// A user to create at the first start, for logins by SCRAM.
#[derive(Clone, PartialEq, Eq)]
pub struct DeclaredUser {
    /// Such as `SCRAM-SHA-512`.
    pub mechanism: String,
    pub name: String,
    pub password: String,
}

impl fmt::Debug for DeclaredUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.mechanism)
    }
}

/// A name of `listener.security.protocol.map`, and its protocol.
pub(super) struct MappedListener {
    pub name: String,
    pub protocol: String,
}

/// All listeners with their protocols. `other` returns values from earlier sources.
fn mapped_listeners(reading: &Reading, other: &impl Fn(&str) -> Option<String>) -> Vec<MappedListener> {
    let value = |name: &str| reading.properties.get(name).map(|(value, _)| value.clone()).or_else(|| other(name));
    let map = value("listener.security.protocol.map").unwrap_or_default();
    let mut all: Vec<MappedListener> = map
        .split(',')
        .filter_map(|entry| entry.split_once(':'))
        .map(|(name, protocol)| MappedListener { name: name.trim().into(), protocol: protocol.trim().to_uppercase() })
        .collect();
    if all.is_empty() {
        let protocols = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
        all.extend(protocols.map(|name| MappedListener { name: name.into(), protocol: name.into() }));
    }
    all
}

/// Those of them that a value of `listeners` names.
pub(super) fn opened_listeners(
    listeners: &str,
    reading: &Reading,
    other: &impl Fn(&str) -> Option<String>,
) -> Vec<MappedListener> {
    let opened: Vec<&str> = listeners.split(',').filter_map(|entry| Some(entry.split_once("://")?.0.trim())).collect();
    let mut all = mapped_listeners(reading, other);
    all.retain(|listener| opened.iter().any(|name| name.eq_ignore_ascii_case(&listener.name)));
    all
}

/// The file in `-Djava.security.auth.login.config=FILE`. In bitnami's image also a mounted `kafka_jaas.conf`.
pub(super) fn jaas_file(reading: &Reading) -> Option<PathBuf> {
    let options = reading.get("KAFKA_OPTS").unwrap_or_default();
    let named = java_options::jaas_file(options);
    let mounted = || bitnami_file(reading, "kafka_jaas.conf").filter(|_| reading.image == ContainerImage::Bitnami);
    named.or_else(mounted)
}

/// Corrects `listener.name.*` keys. A name such as `SASL_SSL` needs two underscores in a variable, and `SCRAM-SHA-512`
/// three, but many write one. Kafka ignores those keys, and its broker starts without what they should protect.
pub(super) fn correct_listener_keys(
    reading: &mut Reading,
    other: &impl Fn(&str) -> Option<String>,
) -> Result<(), ConfigError> {
    let listeners: Vec<String> =
        mapped_listeners(reading, other).into_iter().map(|one| one.name.to_lowercase()).collect();
    let names: Vec<String> =
        reading.properties.keys().filter(|name| name.starts_with("listener.name.")).cloned().collect();
    for name in names {
        let Some(correct) = corrected(&name, &listeners).filter(|correct| *correct != name) else { continue };
        let Some((value, Origin::Environment(variable))) = reading.properties.remove(&name) else { continue };
        reading.notices.push(format!("{variable} is read as {correct}"));
        reading.set(&correct, &value, &variable)?;
    }
    Ok(())
}

/// The key that was meant, with listeners in lower case. `None` if it is none.
fn corrected(name: &str, listeners: &[String]) -> Option<String> {
    let dotted = |text: &str| text.replace(['_', '-'], ".");
    let after = |text: &str, start: &str| text.strip_prefix(&dotted(start))?.strip_prefix('.').map(str::to_owned);
    let rest = dotted(name.strip_prefix("listener.name.")?);
    let fitting = listeners.iter().filter_map(|listener| Some((listener, after(&rest, listener)?)));
    let (listener, rest) = fitting.max_by_key(|(listener, _)| listener.len())?;
    let mechanism = MECHANISMS.iter().find_map(|mechanism| Some((mechanism, after(&rest, mechanism)?)));
    let (prefix, key) = match mechanism {
        Some((mechanism, key)) => (format!("{listener}.{mechanism}"), key),
        None => (listener.clone(), rest),
    };
    broker_key(&key)?;
    Some(format!("listener.name.{prefix}.{key}"))
}

/// Derives what bitnami's start script derives, if a listener needs it. Keys that are set directly stay.
pub(super) fn derive_bitnami(
    reading: &mut Reading,
    other: &impl Fn(&str) -> Option<String>,
) -> Result<(), ConfigError> {
    let Some((listeners, _)) = reading.properties.get("listeners") else { return Ok(()) };
    let mut all = opened_listeners(listeners, reading, other);
    if all.iter().any(|listener| listener.protocol.ends_with("SSL")) {
        derive_tls(reading)?;
    }
    all.retain(|listener| listener.protocol.starts_with("SASL"));
    if all.is_empty() { Ok(()) } else { derive_sasl(reading, &all) }
}

impl Reading {
    fn set_default(&mut self, name: &str, value: &str) {
        let entry = self.properties.entry(name.to_owned());
        entry.or_insert_with(|| (value.to_owned(), Origin::ContainerImage(self.image)));
    }

    fn is_property_set(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.properties.contains_key(*name))
    }

    fn property(&self, name: &str, default: &str) -> String {
        self.properties.get(name).map_or(default, |(value, _)| value).to_owned()
    }
}

/// The path of a file that users mount.
fn bitnami_file(reading: &Reading, name: &str) -> Option<PathBuf> {
    let mounted = Path::new(reading.get("KAFKA_MOUNTED_CONF_DIR").unwrap_or(BITNAMI_FOLDER));
    let own = Path::new(BITNAMI_CERTIFICATES);
    let mut folders = vec![own.to_owned(), own.with_file_name(""), mounted.join("certs"), mounted.to_owned()];

    // Only old tags read this folder. A leftover there must not replace the users that work.
    let names_users =
        super::SECURITY.iter().any(|variable| variable.contains("_USER") && reading.get(variable).is_some());
    if !names_users {
        folders.extend(["/opt/bitnami/kafka/conf/certs", "/opt/bitnami/kafka/conf"].map(PathBuf::from));
    }
    folders.into_iter().map(|folder| folder.join(name)).find(|path| path.is_file())
}

fn derive_tls(reading: &mut Reading) -> Result<(), ConfigError> {
    let is_pem = reading.get("KAFKA_TLS_TYPE").is_some_and(|kind| kind.eq_ignore_ascii_case("PEM"));
    let end = if is_pem { "pem" } else { "jks" };
    let needed = |reading: &Reading, name: &str| {
        bitnami_file(reading, name).ok_or_else(|| {
            let folder = reading.get("KAFKA_MOUNTED_CONF_DIR").unwrap_or(BITNAMI_FOLDER);
            ConfigError::Relation(format!("a listener uses TLS, but there is no file {folder}/certs/{name}"))
        })
    };
    let password = reading.get("KAFKA_CERTIFICATE_PASSWORD").map(str::to_owned);
    let with_password = |reading: &mut Reading, keys: &[&str]| {
        for key in keys {
            if let Some(password) = &password {
                reading.set_default(key, password);
            }
        }
    };
    with_password(reading, &["ssl.key.password"]);
    if !reading.is_property_set(&["ssl.keystore.location", "ssl.keystore.key"]) {
        let store = needed(reading, &format!("kafka.keystore.{end}"))?;
        if is_pem {
            let key = needed(reading, "kafka.keystore.key")?;
            reading.set_default("ssl.keystore.type", "PEM");
            reading.set_default("ssl.keystore.key", &pem(&key)?);
            reading.set_default("ssl.keystore.certificate.chain", &pem(&store)?);
        } else {
            reading.set_default("ssl.keystore.location", &store.to_string_lossy());
            with_password(reading, &["ssl.keystore.password"]);
        }
    }
    if !reading.is_property_set(&["ssl.truststore.location", "ssl.truststore.certificates"]) {
        if let Some(path) = reading.get(TRUSTSTORE_FILE).map(str::to_owned) {
            reading.set("ssl.truststore.location", &path, TRUSTSTORE_FILE)?;
        } else {
            let store = needed(reading, &format!("kafka.truststore.{end}"))?;
            reading.set_default("ssl.truststore.location", &store.to_string_lossy());
        }
        if is_pem {
            reading.set_default("ssl.truststore.type", "PEM");
        } else {
            with_password(reading, &["ssl.truststore.password"]);
        }
    }
    Ok(())
}

/// The error does not show the content.
fn pem(path: &Path) -> Result<String, ConfigError> {
    crate::config::text::read(path)
        .map_err(|error| ConfigError::File { path: path.display().to_string(), reason: error.to_string() })
}

fn derive_sasl(reading: &mut Reading, listeners: &[MappedListener]) -> Result<(), ConfigError> {
    reading.set_default("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
    if jaas_file(reading).is_some() {
        return Ok(());
    }
    let enabled = reading.property("sasl.enabled.mechanisms", "");
    let inter_broker = reading.property("inter.broker.listener.name", "INTERNAL");
    let first = enabled.split(',').next().unwrap_or_default().trim().to_owned();
    let controllers = reading.property("controller.listener.names", "CONTROLLER");
    let users = client_users(reading)?;
    for listener in listeners {
        let is_controller = controllers.split(',').any(|name| name.trim().eq_ignore_ascii_case(&listener.name));
        let prefix = format!("listener.name.{}", listener.name.to_lowercase());
        let (own, mechanisms) = if listener.name.eq_ignore_ascii_case(&inter_broker) {
            reading.set_default("sasl.mechanism.inter.broker.protocol", &first);
            (Some(login(reading, "INTER_BROKER", "user", &listener.name)?), enabled.clone())
        } else if is_controller {
            reading.set_default("sasl.mechanism.controller.protocol", "PLAIN");
            let mechanism = reading.property("sasl.mechanism.controller.protocol", "PLAIN");
            reading.set_default(&format!("{prefix}.sasl.enabled.mechanisms"), &mechanism);
            (Some(login(reading, "CONTROLLER", "controller_user", &listener.name)?), mechanism)
        } else {
            (None, enabled.clone())
        };
        let others = if is_controller { &[][..] } else { &users[..] };
        for mechanism in mechanisms.split(',').map(str::trim) {
            let Some(jaas) = jaas_config(mechanism, own.as_ref(), others) else { continue };
            reading.set_default(&format!("{prefix}.{}.sasl.jaas.config", mechanism.to_lowercase()), &jaas);
        }
    }
    Ok(())
}

type Login = (String, String);

/// The name and password by which nodes log in to each other.
fn login(reading: &Reading, role: &str, default_user: &str, listener: &str) -> Result<Login, ConfigError> {
    let (user, password) = (format!("KAFKA_{role}_USER"), format!("KAFKA_{role}_PASSWORD"));
    match reading.get(&password) {
        Some(password) => Ok((reading.get(&user).unwrap_or(default_user).to_owned(), password.to_owned())),
        None => Err(ConfigError::Relation(format!(
            "listener {listener} uses SASL between nodes: set {user} and {password}"
        ))),
    }
}

fn client_users(reading: &Reading) -> Result<Vec<Login>, ConfigError> {
    let list = |names: [&str; 2]| {
        let text = names.iter().find_map(|name| reading.get(name)).unwrap_or_default();
        let items = text.split([',', ';', ' ']).filter(|item| !item.is_empty());
        items.map(str::to_owned).collect::<Vec<_>>()
    };
    let users = list(["KAFKA_CLIENT_USERS", "KAFKA_BROKER_USER"]);
    let passwords = list(["KAFKA_CLIENT_PASSWORDS", "KAFKA_BROKER_PASSWORD"]);
    if users.len() != passwords.len() {
        let (users, passwords) = (users.len(), passwords.len());
        return Err(ConfigError::Relation(format!(
            "KAFKA_CLIENT_USERS has {users} names, but KAFKA_CLIENT_PASSWORDS has {passwords} passwords"
        )));
    }
    Ok(users.into_iter().zip(passwords).collect())
}

/// `own` is this node's login. `None` for mechanisms without passwords.
fn jaas_config(mechanism: &str, own: Option<&Login>, users: &[Login]) -> Option<String> {
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let mut options = match own {
        Some((user, password)) => format!(" username={} password={}", quoted(user), quoted(password)),
        None => String::new(),
    };
    let module = match mechanism {
        "PLAIN" => {
            for (user, password) in users.iter().chain(own) {
                options.push_str(&format!(" user_{user}={}", quoted(password)));
            }
            "plain.PlainLoginModule"
        }
        "SCRAM-SHA-256" | "SCRAM-SHA-512" => "scram.ScramLoginModule",
        _ => return None,
    };
    Some(format!("org.apache.kafka.common.security.{module} required{options};"))
}

/// The users that bitnami's image creates when it formats the storage.
pub(super) fn declared_users(
    reading: &Reading,
    other: &impl Fn(&str) -> Option<String>,
) -> Result<Vec<DeclaredUser>, ConfigError> {
    let value = |name: &str| reading.properties.get(name).map(|(value, _)| value.clone()).or_else(|| other(name));
    let is_scram = |mechanism: &&str| mechanism.starts_with("SCRAM-");
    let mut declared: Vec<DeclaredUser> = Vec::new();
    let mut declare = |mechanism: &str, (name, password): Login| {
        declared.push(DeclaredUser { mechanism: mechanism.to_owned(), name, password });
    };
    let enabled = value("sasl.enabled.mechanisms").unwrap_or_default();
    for mechanism in enabled.split(',').map(str::trim).filter(is_scram) {
        client_users(reading)?.into_iter().for_each(|user| declare(mechanism, user));
    }
    for (key, role, user) in [
        ("sasl.mechanism.inter.broker.protocol", "INTER_BROKER", "user"),
        ("sasl.mechanism.controller.protocol", "CONTROLLER", "controller_user"),
    ] {
        let mechanism = value(key).unwrap_or_default();
        if is_scram(&mechanism.trim())
            && let Ok(login) = login(reading, role, user, "")
        {
            declare(mechanism.trim(), login);
        }
    }
    Ok(declared)
}
