//! Client properties from `--command-config` files and `--command-property`. Names, defaults and limits are those of
//! Kafka's clients.
//!
//! Unknown keys are accepted, as in Kafka's tools. Invalid values are refused with Kafka's message.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::ClientError;
use super::address::{self, Address};
use crate::config::listener::SecurityProtocol;
use crate::config::providers::Providers;
use crate::config::{java_options, properties, text};
use crate::security::dial::Dialer;
use crate::security::sasl::jaas;

/// Values are checked when they are read.
#[derive(Clone, Debug, Default)]
pub struct ClientProperties {
    entries: BTreeMap<String, String>,
}

impl ClientProperties {
    /// # Errors
    /// The file's path with the system's error, the invalid line, or the value that `config.providers` cannot find.
    pub fn load(path: &Path) -> Result<Self, ClientError> {
        let config_error = |what: &dyn std::fmt::Display| ClientError::Config(format!("{}: {what}", path.display()));
        let bytes = std::fs::read(path).map_err(|error| config_error(&error))?;
        let entries = properties::parse(&bytes).map_err(|wrong| config_error(&wrong))?;
        let mut entries: BTreeMap<String, String> = entries.into_iter().collect();
        let providers =
            Providers::new(|key| entries.get(key).map(String::as_str)).map_err(|wrong| config_error(&wrong))?;
        for (key, value) in &mut entries {
            if let Some(resolved) = providers.resolve(key, value).map_err(|wrong| config_error(&wrong))? {
                *value = resolved;
            }
        }
        Ok(Self { entries })
    }

    /// A later value overrides an earlier one.
    pub fn set(&mut self, key: &str, value: impl Into<String>) {
        self.entries.insert(key.to_owned(), value.into());
    }

    /// Sets a value if the key has none.
    pub fn set_default(&mut self, key: &str, value: &str) {
        self.entries.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }

    pub fn remove(&mut self, key: &str) {
        self.entries.remove(key);
    }

    pub fn get(&self, key: &str) -> Option<&str> {
        self.entries.get(key).map(String::as_str)
    }

    pub fn contains(&self, key: &str) -> bool {
        self.entries.contains_key(key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.entries.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// An integer of at least `least`.
    ///
    /// # Errors
    /// Kafka's message if the value is not a number or too small.
    pub fn number(&self, key: &str, default: i64, least: i64) -> Result<i64, ClientError> {
        let Some(text) = self.get(key) else { return Ok(default) };
        let wrong = |why: &str| ClientError::Config(format!("Invalid value {text} for configuration {key}: {why}"));
        let value: i64 = text.trim().parse().map_err(|_| wrong("Not a number of type INT"))?;
        match value >= least {
            true => Ok(value),
            false => Err(wrong(&format!("Value must be at least {least}"))),
        }
    }

    /// A non-negative number of milliseconds.
    pub fn duration_ms(&self, key: &str, default_ms: u64) -> Result<Duration, ClientError> {
        let ms = self.number(key, i64::try_from(default_ms).unwrap_or(i64::MAX), 0)?;
        Ok(Duration::from_millis(u64::try_from(ms).unwrap_or(0)))
    }

    /// # Errors
    /// Kafka's message if the value is neither `true` nor `false`.
    pub fn boolean(&self, key: &str, default: bool) -> Result<bool, ClientError> {
        match self.get(key).map(str::trim) {
            None => Ok(default),
            Some(text) if text.eq_ignore_ascii_case("true") => Ok(true),
            Some(text) if text.eq_ignore_ascii_case("false") => Ok(false),
            Some(text) => {
                let why = "Expected value to be either true or false";
                Err(ClientError::Config(format!("Invalid value {text} for configuration {key}: {why}")))
            }
        }
    }

    /// The settings for [`super::Client`].
    ///
    /// # Errors
    /// [`ClientError::Config`] if a setting is missing, invalid, or not supported yet.
    pub(super) fn settings(&self) -> Result<Settings, ClientError> {
        let (is_controller, key) = match self.get("bootstrap.controllers") {
            Some(controllers) if !controllers.is_empty() => (true, "bootstrap.controllers"),
            _ => (false, "bootstrap.servers"),
        };
        let bootstrap = address::parse_list("bootstrap.servers", self.get(key).unwrap_or_default())?;
        Ok(Settings {
            bootstrap,
            is_controller,
            client_id: self.get("client.id").unwrap_or_default().to_owned(),
            request_timeout: self.duration_ms("request.timeout.ms", 30_000)?,
            api_timeout: self.duration_ms("default.api.timeout.ms", 60_000)?,
            connect_timeout: self.duration_ms("socket.connection.setup.timeout.ms", 10_000)?,
            backoff: self.duration_ms("reconnect.backoff.ms", 50)?,
            max_backoff: self.duration_ms("reconnect.backoff.max.ms", 1_000)?,
            dialer: Arc::new(self.dialer()?),
        })
    }

    fn dialer(&self) -> Result<Dialer, ClientError> {
        let Some(name) = self.get("security.protocol") else { return Ok(Dialer::plaintext()) };
        let protocol = SecurityProtocol::of(name, "security.protocol").map_err(|_| {
            ClientError::Config(format!(
                "Invalid value {name} for configuration security.protocol: (case insensitive) String must be one of: PLAINTEXT, SASL_PLAINTEXT, SASL_SSL, SSL"
            ))
        })?;
        let options = java_options::gather(|name| std::env::var(name).ok());
        let section = if protocol.has_login() { login_of_java(&options)? } else { None };
        let dialer = Dialer::new(protocol, &|key| match key {
            jaas::CLIENT_SECTION => section.clone(),
            java_options::ALL => Some(options.as_str().into()),
            java_options::KRB5_CONF => java_options::property(&options, key).map(Arc::from),
            _ => self.get(key).map(Arc::from),
        });
        dialer.map_err(|error| ClientError::Config(error.to_string()))
    }
}

/// The client's login modules in the file that `KAFKA_OPTS` names for Java.
fn login_of_java(options: &str) -> Result<Option<Arc<str>>, ClientError> {
    let Some(path) = java_options::jaas_file(options) else { return Ok(None) };
    let wrong = |why: &dyn std::fmt::Display| {
        ClientError::Config(format!("cannot read the JAAS file {}, which KAFKA_OPTS names: {why}", path.display()))
    };
    let text = text::read(&path).map_err(|error| wrong(&error))?;
    let property = |name: &str| java_options::system_property(options, name).map(Arc::from);
    jaas::section(&text, &[jaas::CLIENT_SECTION], &property).map_err(|error| wrong(&error))
}

#[derive(Clone, Debug)]
pub(super) struct Settings {
    /// At least one.
    pub bootstrap: Vec<Address>,
    /// Whether the addresses are those of controllers (KIP-919).
    pub is_controller: bool,
    pub client_id: String,
    pub request_timeout: Duration,
    pub api_timeout: Duration,
    pub connect_timeout: Duration,
    pub backoff: Duration,
    pub max_backoff: Duration,
    pub dialer: Arc<Dialer>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(pairs: &[(&str, &str)]) -> ClientProperties {
        let mut all = ClientProperties::default();
        pairs.iter().for_each(|(key, value)| all.set(key, *value));
        all
    }

    #[test]
    fn defaults_are_kafka_s() {
        let settings = properties(&[("bootstrap.servers", "a:1")]).settings().unwrap();
        assert_eq!((settings.request_timeout.as_secs(), settings.api_timeout.as_secs()), (30, 60));
        assert!(!settings.is_controller);
        let settings = properties(&[("bootstrap.controllers", "a:1"), ("unknown", "x")]).settings().unwrap();
        assert!(settings.is_controller);
    }

    #[test]
    fn invalid_values_have_kafkas_messages() {
        let error = |pairs: &[(&str, &str)]| properties(pairs).settings().unwrap_err().to_string();
        assert_eq!(
            error(&[("bootstrap.servers", "a:1"), ("request.timeout.ms", "soon")]),
            "Invalid value soon for configuration request.timeout.ms: Not a number of type INT"
        );
        assert_eq!(
            error(&[("bootstrap.servers", "a:1"), ("request.timeout.ms", "-1")]),
            "Invalid value -1 for configuration request.timeout.ms: Value must be at least 0"
        );
        let without_login =
            [("bootstrap.servers", "a:1"), ("security.protocol", "sasl_ssl"), ("sasl.mechanism", "PLAIN")];
        assert!(error(&without_login).contains("sasl.jaas.config"));
        assert!(error(&[("bootstrap.servers", "a:1"), ("security.protocol", "TCP")]).starts_with("Invalid value TCP"));
        assert_eq!(error(&[]), "No resolvable bootstrap urls given in bootstrap.servers");
        assert!(properties(&[("a", "maybe")]).boolean("a", true).is_err());
    }

    #[test]
    fn files_are_java_s_properties() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("client.properties");
        let provider = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";
        let text = format!(
            "client.id = me\n# no\nrequest.timeout.ms=5000\nconfig.providers=env\nconfig.providers.env.class={provider}\na=${{env:PATH}}\n"
        );
        std::fs::write(&path, text).unwrap();
        let loaded = ClientProperties::load(&path).unwrap();
        assert_eq!(loaded.get("client.id"), Some("me"));
        assert_eq!(loaded.get("a"), std::env::var("PATH").ok().as_deref());
        assert_eq!(loaded.duration_ms("request.timeout.ms", 1).unwrap(), Duration::from_secs(5));
        let missing = ClientProperties::load(&folder.path().join("none")).unwrap_err().to_string();
        assert!(missing.contains("none"), "{missing}");
    }

    #[test]
    fn a_jaas_file_may_come_from_windows() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let module = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="ann" password="a";"#;
        std::fs::write(&file, text::as_utf16(&format!("KafkaClient {{\r\n{module}\r\n}};\r\n"))).unwrap();
        let options = format!("-D{}={}", java_options::JAAS_FILE, file.path().display());
        assert!(login_of_java(&options).unwrap().unwrap().contains("ann"));
    }

    #[test]
    fn a_jaas_file_gets_the_system_properties() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "KafkaClient { M required password=\"${the.password}\"; };").unwrap();
        let options = format!("-D{}=file:{}", java_options::JAAS_FILE, file.path().display());
        assert!(login_of_java(&options).unwrap_err().to_string().contains("not set"));
        let section = login_of_java(&format!("{options} -Dthe.password=secret")).unwrap().unwrap();
        assert!(section.contains("=\"secret\""), "{section}");
    }
}
