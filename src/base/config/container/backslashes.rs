//! Kafka's images write a variable into server.properties as it is. So Java reads its backslashes as escapes, and
//! compose files rely on that.

use super::{Reading, property_of_variable};
use crate::config::{ConfigError, properties};

/// Resolves the escapes in all variables that set a key.
pub(super) fn resolve_all(reading: &mut Reading) -> Result<(), ConfigError> {
    for (variable, value) in reading.variables.clone() {
        let Some(key) = property_of_variable(reading.image, &variable) else { continue };
        let value = resolve(reading, &variable, &key, value)?;
        reading.variables.insert(variable, value);
    }
    Ok(())
}

/// The value may be a secret, so neither the notice nor the error shows it.
pub(super) fn resolve(reading: &mut Reading, variable: &str, key: &str, value: String) -> Result<String, ConfigError> {
    if !value.contains('\\') {
        return Ok(value);
    }
    const ADVICE: &str = "To keep a backslash, write two";
    let resolved = properties::value(&value).map_err(|_| {
        ConfigError::Relation(format!("{variable} has a \\u without four hexadecimal digits behind it. {ADVICE}"))
    })?;
    reading.notices.push(format!("{key} ({variable}): backslashes are read as in a properties file. {ADVICE}"));
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use crate::config::Settings;

    fn load(variable: &str, value: &str) -> Result<Settings, String> {
        let mut settings = Settings::default();
        settings.load_environment([(variable.to_owned(), value.to_owned())]).map_err(|error| error.to_string())?;
        Ok(settings)
    }

    #[test]
    fn variables_mean_what_they_mean_in_kafkas_images() {
        for (written, meant) in [
            (
                "M required \\\n  username=\"a\" \\\r\n\tpassword=\"b\";\n",
                "M required username=\"a\" password=\"b\";\n",
            ),
            (r#"M required username=\"a\";"#, r#"M required username="a";"#),
            (r"-----BEGIN-----\nAAAA\n-----END-----", "-----BEGIN-----\nAAAA\n-----END-----"),
            (r"RULE:^CN=(\\w+)$/$1/", r"RULE:^CN=(\w+)$/$1/"),
            ("two\\\\\nlines", "two\\\nlines"),
            (r"caf\u00e9", "café"),
        ] {
            for variable in ["KAFKA_SASL_JAAS_CONFIG", "KAFKA_CFG_SASL_JAAS_CONFIG"] {
                assert_eq!(load(variable, written).unwrap().get("sasl.jaas.config"), Some(meant), "{written}");
            }
        }
    }

    #[test]
    fn the_log_names_the_key_and_never_the_value() {
        let notices = |value| load("KAFKA_SSL_KEY_PASSWORD", value).unwrap().notices().collect::<String>();
        let said = notices(r"top\secret");
        assert!(said.contains("ssl.key.password") && !said.contains("top") && !said.contains("secret"), "{said}");
        assert_eq!(notices("two\nlines"), "");
        let error = load("KAFKA_SSL_KEY_PASSWORD", r"top\unknown").unwrap_err();
        assert!(error.contains("KAFKA_SSL_KEY_PASSWORD") && !error.contains("nkno"), "{error}");
    }

    #[test]
    fn a_file_with_a_value_is_taken_as_it_is() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "a\\nb\n").unwrap();
        let settings = load("KAFKA_SSL_KEY_PASSWORD_FILE", file.path().to_str().unwrap()).unwrap();
        assert_eq!(settings.get("ssl.key.password"), Some(r"a\nb"));
        // Kafka's images put the content of these files into a variable.
        let settings = load("KAFKA_SSL_KEY_CREDENTIALS", file.path().to_str().unwrap()).unwrap();
        assert_eq!(settings.get("ssl.key.password"), Some("a\nb"));
    }
}
