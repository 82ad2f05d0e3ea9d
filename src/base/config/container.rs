//! Reads environment variables by the rules of the container image that Ottla replaces.
//!
//! There are rules for four images. They differ in how a variable's name becomes a key, in aliases, and in derived
//! settings. [`ContainerImage::decide`] finds out whose rules apply.

mod backslashes;
pub mod client_auth;
pub mod compose;
mod listeners;
mod secrets;
mod security;
mod topics;

pub use security::DeclaredUser;
pub use topics::DeclaredTopic;

use super::broker::broker_key;
use super::key::ConfigKey;
use super::{ConfigError, Origin, Settings, java_options};
use std::collections::BTreeMap;

/// The cluster id that the apache/kafka image uses by default. It does not have to match: the directory may belong to
/// another cluster already.
pub const APACHE_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// The variable that names the image. It is set in containers, and only there.
pub const RULES: &str = "OTTLA_IMAGE";

/// The value of `OTTLA_IMAGE` that lets the other variables decide.
const UNDECIDED: &str = "auto";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ContainerImage {
    Apache,
    Confluent,
    Bitnami,
    Wurstmeister,
}

/// Variables for Java, its scripts, or the images themselves. They set no key and mean nothing to Ottla.
const NOT_PROPERTIES: &[&str] = &[
    "KAFKA_VERSION",
    "KAFKA_HOME",
    "KAFKA_USER",
    "KAFKA_GROUP",
    "KAFKA_HEAP_OPTS",
    "KAFKA_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_JMX_PORT",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_DEBUG",
    "KAFKA_DATA_DIRS",
    "KAFKA_CUB_ZK_TIMEOUT",
    "KAFKA_EXTRA_FLAGS",
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_SKIP_KRAFT_STORAGE_INIT",
    "KAFKA_INITIAL_CONTROLLERS",
    "KAFKA_KRAFT_BOOTSTRAP_SCRAM_USERS",
    "KAFKA_MOUNTED_CONF_DIR",
    "KAFKA_BASE_DIR",
    "KAFKA_CERTS_DIR",
    "KAFKA_CONF_DIR",
    "KAFKA_CONF_FILE",
    "KAFKA_DAEMON_GROUP",
    "KAFKA_DAEMON_USER",
    "KAFKA_DATA_DIR",
    "KAFKA_INITSCRIPTS_DIR",
    "KAFKA_VOLUME_DIR",
    "KAFKA_CLIENT_LISTENER",
    "KAFKA_CLIENT_LISTENER_NAME",
    "KAFKA_CLIENT_SASL_MECHANISM",
    "KAFKA_BROKER_ID_COMMAND",
    "KAFKA_NODE_ID_COMMAND",
    "KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND",
    "KAFKA_CREATE_TOPICS",
    "KAFKA_CREATE_TOPICS_SEPARATOR",
];

const NOT_PROPERTIES_PREFIXES: &[&str] = &["KAFKA_LOG4J_", "KAFKA_JMX_", "KAFKA_SERVICE_", "KAFKA_TLS_"];

/// Bitnami's variables for TLS and SASL, from which its start script derives keys.
const SECURITY: &[&str] = &[
    "KAFKA_CLIENT_USERS",
    "KAFKA_CLIENT_PASSWORDS",
    "KAFKA_BROKER_USER",
    "KAFKA_BROKER_PASSWORD",
    "KAFKA_INTER_BROKER_USER",
    "KAFKA_INTER_BROKER_PASSWORD",
    "KAFKA_CONTROLLER_USER",
    "KAFKA_CONTROLLER_PASSWORD",
    "KAFKA_CERTIFICATE_PASSWORD",
    "KAFKA_TLS_TRUSTSTORE_FILE",
    "KAFKA_TLS_TYPE",
    "KAFKA_TLS_CLIENT_AUTH",
];

/// Variables that bitnami reads as another key.
const BITNAMI_ALIASES: &[(&str, &str)] = &[
    ("KAFKA_LOGS_DIRS", "log.dirs"),
    ("KAFKA_SEGMENT_BYTES", "log.segment.bytes"),
    ("KAFKA_MAX_MESSAGE_BYTES", "message.max.bytes"),
    ("KAFKA_ZOOKEEPER_CONNECT_TIMEOUT_MS", "zookeeper.connection.timeout.ms"),
    ("KAFKA_LOG_RETENTION_CHECK_INTERVALS_MS", "log.retention.check.interval.ms"),
];

const CLUSTER_IDS: &[&str] = &["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID", "KAFKA_CFG_CLUSTER_ID"];

/// Keys from the time of ZooKeeper. Kafka 4 has removed them, but compose files still have them.
const GONE: &[&str] = &[
    "advertised.host.name",
    "advertised.port",
    "broker.id.generation.enable",
    "control.plane.listener.name",
    "enable.zookeeper.secure.acl",
    "inter.broker.protocol.version",
    "log.message.format.version",
    "port",
    "reserved.broker.max.id",
];

/// What the configuration files in the wurstmeister and bitnami images set, where it differs from Kafka's defaults.
const FILE_DEFAULTS: &[(&str, &str)] = &[("group.initial.rebalance.delay.ms", "0")];

/// Those files set these too. In a cluster that Ottla forms, they would leave one copy of all offsets for good.
const SINGLE_BROKER_DEFAULTS: &[(&str, &str)] = &[
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
];

impl ContainerImage {
    pub const ALL: [ContainerImage; 4] = [Self::Apache, Self::Confluent, Self::Bitnami, Self::Wurstmeister];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Apache => "apache",
            Self::Confluent => "confluent",
            Self::Bitnami => "bitnami",
            Self::Wurstmeister => "wurstmeister",
        }
    }

    pub fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|image| image.name() == name)
    }

    /// Whose rules apply, and the variable that decided it. `OTTLA_IMAGE` comes first; the start scripts set it. Then
    /// variables that only one image has: bitnami, wurstmeister, Confluent. Otherwise apache.
    ///
    /// # Errors
    /// [`ConfigError::Variable`] if `OTTLA_IMAGE` names no image.
    pub fn decide(variables: &BTreeMap<String, String>) -> Result<(Self, Option<&str>), ConfigError> {
        if let Some((variable, asked)) = variables.get_key_value(RULES).filter(|(_, asked)| *asked != UNDECIDED) {
            let image = Self::of(asked).ok_or_else(|| ConfigError::Variable {
                variable: variable.clone(),
                value: asked.clone(),
                reason: "must be one of: apache, confluent, bitnami, wurstmeister, auto".into(),
            })?;
            return Ok((image, Some(variable)));
        }
        let any = |names: &[&str], prefixes: &[&str]| {
            let is_one = |name: &str| names.contains(&name) || prefixes.iter().any(|prefix| name.starts_with(prefix));
            variables.keys().map(String::as_str).find(|name| is_one(name))
        };
        const BITNAMI: &[&str] = &["ALLOW_PLAINTEXT_LISTENER", "KAFKA_ENABLE_KRAFT", "KAFKA_KRAFT_CLUSTER_ID"];
        const WURSTMEISTER: &[&str] = &[
            "KAFKA_CREATE_TOPICS",
            "KAFKA_ADVERTISED_HOST_NAME",
            "KAFKA_ADVERTISED_PORT",
            "KAFKA_ADVERTISED_PROTOCOL_NAME",
            "KAFKA_PROTOCOL_NAME",
            "HOSTNAME_COMMAND",
            "PORT_COMMAND",
            "BROKER_ID_COMMAND",
            "RACK_COMMAND",
            "CUSTOM_INIT_SCRIPT",
        ];
        const CONFLUENT: &[&str] = &["KAFKA_ZOOKEEPER_CONNECT", "KAFKA_METRIC_REPORTERS"];
        let found = any(BITNAMI, &["KAFKA_CFG_", "BITNAMI_"]).or_else(|| any(SECURITY, &[]));
        if found.is_some() {
            return Ok((Self::Bitnami, found));
        }
        let found = any(WURSTMEISTER, &[]);
        if found.is_some() {
            return Ok((Self::Wurstmeister, found));
        }
        let found = any(CONFLUENT, &["KAFKA_CONFLUENT_", "CONFLUENT_", "KAFKA_REST_"]);
        Ok((if found.is_some() { Self::Confluent } else { Self::Apache }, found))
    }
}

impl Settings {
    /// Reads properties, the cluster id and topics to create, by the rules that [`ContainerImage::decide`] finds.
    ///
    /// # Errors
    /// [`ConfigError::Variable`] if a variable cannot be read, [`ConfigError::Disagree`] if two variables set different
    /// values.
    pub fn load_environment(
        &mut self,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(), ConfigError> {
        let mut variables: BTreeMap<String, String> = variables.into_iter().collect();
        variables.retain(|name, value| !is_service_link(name, value));
        let image = ContainerImage::decide(&variables)?.0;
        self.container_image = variables.contains_key(RULES).then_some(image);
        let mut reading = Reading { image, variables, properties: BTreeMap::new(), notices: Vec::new() };
        backslashes::resolve_all(&mut reading)?;
        secrets::read_files(&mut reading.variables)?;
        if let Some(id) = reading.cluster_id()? {
            self.set_cluster_id(id);
        }
        if matches!(image, ContainerImage::Wurstmeister) {
            listeners::of_hosts_and_ports(&mut reading, |key| self.get(key).map(str::to_owned))?;
        }
        let zookeeper = reading.get("KAFKA_CFG_ZOOKEEPER_CONNECT").or_else(|| reading.get("KAFKA_ZOOKEEPER_CONNECT"));
        self.zookeeper_variable = zookeeper.map(str::to_owned);
        secrets::locate(&mut reading)?;
        reading.take_properties()?;
        let earlier = |name: &str| self.get(name).map(str::to_owned);
        listeners::derive(&mut reading, earlier)?;
        security::correct_listener_keys(&mut reading, &earlier)?;
        let mut declared_users = Vec::new();
        if image == ContainerImage::Bitnami {
            client_auth::derive(&mut reading, &earlier)?;
            security::derive_bitnami(&mut reading, &earlier)?;
            declared_users = security::declared_users(&reading, &earlier)?;
        }
        self.declared_users = declared_users;
        self.jaas_file = security::jaas_file(&reading);
        let options = reading.get("KAFKA_OPTS").unwrap_or_default();
        self.java_options = java_options::gather(|name| reading.get(name));
        self.krb5_conf = java_options::property(options, java_options::KRB5_CONF).map(str::to_owned);
        let text = reading.variables.get("KAFKA_CREATE_TOPICS").cloned().unwrap_or_default();
        let separator = reading.variables.get("KAFKA_CREATE_TOPICS_SEPARATOR").map_or(",", String::as_str);
        self.declared_topics.extend(topics::parse(&text, separator)?);
        if let Some(path) = reading.variables.get("OTTLA_BOOTSTRAP_FILE").filter(|path| !path.is_empty()) {
            let origin = Origin::Environment("OTTLA_BOOTSTRAP_FILE".into());
            reading.properties.insert("ottla.bootstrap.file".into(), (path.clone(), origin));
        }
        if !reading.properties.is_empty() && matches!(image, ContainerImage::Bitnami | ContainerImage::Wurstmeister) {
            let of_single_broker = if reading.asks_for_cluster() { &[] } else { SINGLE_BROKER_DEFAULTS };
            for (name, value) in FILE_DEFAULTS.iter().chain(of_single_broker).filter(|(name, _)| !self.contains(name)) {
                let origin = Origin::ContainerImage(image);
                reading.properties.entry((*name).to_owned()).or_insert_with(|| ((*value).to_owned(), origin));
            }
        }
        for (name, (value, origin)) in reading.properties {
            self.set(name, value, origin);
        }
        self.ignored.extend(reading.notices);
        Ok(())
    }
}

struct Reading {
    image: ContainerImage,
    variables: BTreeMap<String, String>,
    properties: BTreeMap<String, (String, Origin)>,
    notices: Vec<String>,
}

impl Reading {
    fn asks_for_cluster(&self) -> bool {
        let is_set =
            |name| self.get(name).is_some_and(|value| !value.is_empty() && !value.eq_ignore_ascii_case("false"));
        is_set("OTTLA_CLUSTER") || is_set("OTTLA_JOIN")
    }

    fn get(&self, variable: &str) -> Option<&str> {
        self.variables.get(variable).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Sets a property. Another variable may have set the same value, but not a different one.
    fn set(&mut self, name: &str, value: &str, variable: &str) -> Result<(), ConfigError> {
        if let Some((other, origin)) = self.properties.get(name)
            && other.trim() != value.trim()
        {
            let shown = |value: &str| if is_secret(name) { "[hidden]".to_owned() } else { value.to_owned() };
            return Err(ConfigError::Disagree {
                name: name.to_owned(),
                one: format!("{} {origin}", shown(other)),
                other: format!("{} {}", shown(value), Origin::Environment(variable.to_owned())),
            });
        }
        self.properties.insert(name.to_owned(), (value.to_owned(), Origin::Environment(variable.to_owned())));
        Ok(())
    }

    fn cluster_id(&self) -> Result<Option<String>, ConfigError> {
        let mut found: Option<(&str, &str)> = None;
        for variable in CLUSTER_IDS {
            let Some(id) = self.get(variable).map(str::trim) else { continue };
            match found {
                Some((earlier, other)) if other != id => {
                    return Err(ConfigError::Disagree {
                        name: "the cluster's id".into(),
                        one: format!("{other} {}", Origin::Environment(earlier.to_owned())),
                        other: format!("{id} {}", Origin::Environment((*variable).to_owned())),
                    });
                }
                _ => found = Some((variable, id)),
            }
        }
        Ok(found.map(|(_, id)| id.to_owned()))
    }

    fn take_properties(&mut self) -> Result<(), ConfigError> {
        let mut gone = Vec::new();
        for (variable, value) in self.variables.clone() {
            let Some(name) = property_of_variable(self.image, &variable) else { continue };
            // -1 asks ZooKeeper for an id.
            let is_automatic = matches!(name.as_str(), "broker.id" | "node.id") && value.trim() == "-1";
            // Before Kafka 4, that meant ZooKeeper.
            let has_no_roles = name == "process.roles" && value.trim().is_empty();
            if is_gone(&name) {
                gone.push(variable);
            } else if !is_automatic && !has_no_roles {
                self.set(&name, &value, &variable)?;
            }
        }
        if !gone.is_empty() {
            self.notices.push(format!(
                "{}: Ottla uses only ZooKeeper's address, TLS and login, to meet other brokers and to adopt Kafka's data",
                gone.join(", ")
            ));
        }
        Ok(())
    }
}

/// Whether Kubernetes or a Docker link set the variable, because a service has the name `kafka`.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_address = value.starts_with("tcp://") || value.starts_with("udp://");
    (name == "KAFKA_PORT" && is_address)
        || name.strip_prefix("KAFKA_PORT_").is_some_and(|rest| rest.starts_with(|first: char| first.is_ascii_digit()))
}

fn is_gone(name: &str) -> bool {
    let is_used = broker_key(name).is_some() || super::kafka_folder::is_old_key_in_use(name);
    !is_used && (name.starts_with("zookeeper.") || GONE.contains(&name))
}

/// The key that a variable sets, if any.
fn property_of_variable(image: ContainerImage, variable: &str) -> Option<String> {
    let rest = variable.strip_prefix("KAFKA_")?;
    let is_other = NOT_PROPERTIES.contains(&variable)
        || SECURITY.contains(&variable)
        || CLUSTER_IDS.contains(&variable)
        || NOT_PROPERTIES_PREFIXES.iter().any(|prefix| variable.starts_with(prefix));
    if rest.is_empty() || is_other {
        return None;
    }
    let rest = match (image, rest.strip_prefix("CFG_")) {
        (ContainerImage::Bitnami, Some(own)) => own,
        _ => rest,
    };
    if let (ContainerImage::Bitnami, Some((_, name))) =
        (image, BITNAMI_ALIASES.iter().find(|(alias, _)| *alias == variable))
    {
        return Some((*name).to_owned());
    }
    let candidates = match image {
        ContainerImage::Apache | ContainerImage::Confluent => [by_underscores(rest), by_dots(rest)],
        ContainerImage::Bitnami | ContainerImage::Wurstmeister => [by_dots(rest), by_underscores(rest)],
    };
    // An environment may mix the rules. Prefer the rule that gives an existing key.
    let known = candidates.iter().find(|name| broker_key(name).is_some());
    known.or(candidates.first()).cloned()
}

/// The rule of apache/kafka and cp-kafka: `___` is `-`, `__` is `_`, `_` is `.`.
fn by_underscores(rest: &str) -> String {
    // As in the images: from the longest run of underscores to the shortest, each run replaced only once.
    rest.to_lowercase().replace("___", "-").replace("__", "\u{0}").replace('_', ".").replace('\u{0}', "_")
}

/// The rule of bitnami and wurstmeister: every `_` is `.`, except in the names of protocols.
fn by_dots(rest: &str) -> String {
    let name = rest.to_lowercase().replace('_', ".");
    name.replace("sasl.ssl", "sasl_ssl").replace("sasl.plaintext", "sasl_plaintext")
}

fn is_secret(name: &str) -> bool {
    broker_key(name).is_some_and(ConfigKey::is_sensitive) || name.contains("password") || name.ends_with("jaas.config")
}

/// Whether the broker itself reads the variable, even if all its keys come from a file: for users and their passwords.
pub fn is_for_logins(variable: &str) -> bool {
    let base = variable.strip_suffix("_FILE").unwrap_or(variable);
    java_options::VARIABLES.contains(&base) || SECURITY.contains(&base)
}

/// Whether this is the image's sample `server.properties`. It serves scripts for all versions of Kafka.
pub fn is_sample(path: &std::path::Path) -> bool {
    let head = b"# The configuration of a container without any settings.";
    // A pipe can be read only once.
    path.is_file() && std::fs::read(path).is_ok_and(|bytes| bytes.starts_with(head))
}

/// Whether the broker or a plug-in of Kafka has this key.
pub fn is_known(name: &str) -> bool {
    broker_key(name).is_some() || super::is_of_plugin(name) || super::kafka_folder::is_old_key_in_use(name)
}

#[cfg(test)]
mod others_tests;
#[cfg(test)]
mod security_tests;
#[cfg(test)]
mod tests;
