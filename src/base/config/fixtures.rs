//! Configurations for tests.

use std::collections::BTreeMap;

use super::{BrokerConfig, ConfigError, Origin, Settings};

pub fn settings(pairs: &[(&str, &str)]) -> Settings {
    let mut settings = Settings::default();
    settings.set("log.dirs", "/data", Origin::Ottla);
    for (name, value) in pairs {
        settings.set(*name, *value, Origin::File("server.properties".into()));
    }
    settings
}

pub fn broker(pairs: &[(&str, &str)]) -> Result<BrokerConfig, ConfigError> {
    BrokerConfig::new(settings(pairs))
}

pub fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}
