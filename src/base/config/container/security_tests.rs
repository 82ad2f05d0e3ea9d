//! Environments with TLS and SASL as users write them.

use super::*;
use crate::config::Settings;
use std::fs;
use std::path::Path;

fn settings(pairs: &[(&str, &str)]) -> Result<Settings, String> {
    let mut settings = Settings::default();
    let variables = pairs.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    settings.load_environment(variables).map_err(|error| error.to_string())?;
    Ok(settings)
}

/// Bitnami's example with SASL_SSL for clients and between nodes.
const BITNAMI: &[(&str, &str)] = &[
    ("KAFKA_CFG_PROCESS_ROLES", "controller,broker"),
    ("KAFKA_CFG_NODE_ID", "0"),
    ("KAFKA_CFG_LISTENERS", "SASL_SSL://:9092,CONTROLLER://:9093,INTERNAL://:9094"),
    ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "CONTROLLER:SASL_PLAINTEXT,SASL_SSL:SASL_SSL,INTERNAL:SASL_SSL"),
    ("KAFKA_CFG_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
    ("KAFKA_CFG_INTER_BROKER_LISTENER_NAME", "INTERNAL"),
    ("KAFKA_CFG_SASL_ENABLED_MECHANISMS", "PLAIN,SCRAM-SHA-512"),
    ("KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL", "SCRAM-SHA-512"),
    ("KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL", "PLAIN"),
    ("KAFKA_CLIENT_USERS", "alice,bob"),
    ("KAFKA_CLIENT_PASSWORDS", "one,t\"wo"),
    ("KAFKA_INTER_BROKER_USER", "node"),
    ("KAFKA_INTER_BROKER_PASSWORD", "three"),
    ("KAFKA_CONTROLLER_USER", "chief"),
    ("KAFKA_CONTROLLER_PASSWORD", "four"),
    ("KAFKA_CERTIFICATE_PASSWORD", "five"),
    ("KAFKA_TLS_CLIENT_AUTH", "none"),
    ("KAFKA_TLS_INTERNAL_CLIENT_AUTH", "required"),
];

fn bitnami(files: &[&str], more: &[(&str, &str)]) -> (tempfile::TempDir, Result<Settings, String>) {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("certs")).unwrap();
    for file in files {
        fs::write(folder.path().join(file), format!("text of {file}\n")).unwrap();
    }
    let path = folder.path().to_str().unwrap().to_owned();
    let all = [BITNAMI, &[("KAFKA_MOUNTED_CONF_DIR", path.as_str())], more].concat();
    let settings = settings(&all);
    (folder, settings)
}

#[test]
fn bitnamis_variables_become_keys() {
    let (folder, settings) = bitnami(&["certs/kafka.keystore.jks", "certs/kafka.truststore.jks"], &[]);
    let settings = settings.unwrap();
    let path = |name: &str| folder.path().join("certs").join(name).to_str().unwrap().to_owned();
    let plain = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let scram = "org.apache.kafka.common.security.scram.ScramLoginModule required";
    for (name, value) in [
        ("ssl.client.auth", "none".to_owned()),
        ("listener.name.internal.ssl.client.auth", "required".into()),
        ("ssl.keystore.location", path("kafka.keystore.jks")),
        ("ssl.keystore.password", "five".into()),
        ("ssl.key.password", "five".into()),
        ("ssl.truststore.location", path("kafka.truststore.jks")),
        ("ssl.truststore.password", "five".into()),
        ("listener.name.controller.sasl.enabled.mechanisms", "PLAIN".into()),
        (
            "listener.name.controller.plain.sasl.jaas.config",
            format!("{plain} username=\"chief\" password=\"four\" user_chief=\"four\";"),
        ),
        (
            "listener.name.internal.plain.sasl.jaas.config",
            format!(
                "{plain} username=\"node\" password=\"three\" user_alice=\"one\" user_bob=\"t\\\"wo\" user_node=\"three\";"
            ),
        ),
        (
            "listener.name.internal.scram-sha-512.sasl.jaas.config",
            format!("{scram} username=\"node\" password=\"three\";"),
        ),
        ("listener.name.sasl_ssl.plain.sasl.jaas.config", format!("{plain} user_alice=\"one\" user_bob=\"t\\\"wo\";")),
        ("listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config", format!("{scram};")),
    ] {
        assert_eq!(settings.get(name), Some(value.as_str()), "{name}");
    }
    let users: Vec<_> = settings.declared_users().iter().map(|user| format!("{user:?}={}", user.password)).collect();
    assert_eq!(
        users,
        ["alice (SCRAM-SHA-512)=one", "bob (SCRAM-SHA-512)=t\"wo", "node (SCRAM-SHA-512)=three"],
        "the controllers use PLAIN"
    );
    assert!(settings.notices().next().is_none());
}

#[test]
fn a_variable_that_bitnami_ignores_drops_no_client_certificates() {
    let asked = |more: &[(&str, &str)]| {
        let tls = [
            ("KAFKA_CFG_LISTENERS", "CLIENT://:9092"),
            ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", "CLIENT:SSL"),
            ("KAFKA_CFG_SSL_KEYSTORE_LOCATION", "/keys"),
            ("KAFKA_CFG_SSL_TRUSTSTORE_LOCATION", "/trusted"),
        ];
        let settings = settings(&[&tls[..], more].concat()).unwrap();
        settings.get("listener.name.client.ssl.client.auth").or(settings.get("ssl.client.auth")).unwrap().to_owned()
    };
    let zookeeper = ("KAFKA_CFG_ZOOKEEPER_CONNECT", "zookeeper");
    let none = ("KAFKA_CFG_SSL_CLIENT_AUTH", "none");

    assert_eq!(asked(&[("KAFKA_SSL_CLIENT_AUTH", "none")]), "required");
    assert_eq!(asked(&[("KAFKA_LISTENER_NAME_CLIENT_SSL_CLIENT_AUTH", "requested")]), "required");
    assert_eq!(asked(&[zookeeper, none]), "required");

    assert_eq!(asked(&[none]), "none");
    assert_eq!(asked(&[zookeeper, none, ("KAFKA_TLS_CLIENT_AUTH", "none")]), "none");
    assert_eq!(asked(&[zookeeper, ("KAFKA_TLS_CLIENT_CLIENT_AUTH", "none")]), "none");
}

#[test]
fn bitnamis_pem_files_are_read() {
    let files = ["certs/kafka.keystore.pem", "certs/kafka.keystore.key", "certs/kafka.truststore.pem"];
    let (folder, settings) = bitnami(&files, &[("KAFKA_TLS_TYPE", "PEM")]);
    let settings = settings.unwrap();
    assert_eq!(settings.get("ssl.keystore.key"), Some("text of certs/kafka.keystore.key\n"));
    assert_eq!(settings.get("ssl.keystore.certificate.chain"), Some("text of certs/kafka.keystore.pem\n"));
    let trusted = folder.path().join(files[2]);
    assert_eq!(settings.get("ssl.truststore.location"), trusted.to_str());
    assert_eq!(settings.get("ssl.truststore.password"), None);
}

#[test]
fn what_bitnami_misses_is_named() {
    let (_folder, settings) = bitnami(&["certs/kafka.keystore.jks"], &[]);
    let error = settings.unwrap_err();
    assert!(error.starts_with("a listener uses TLS, but there is no file /"), "{error}");
    assert!(error.ends_with("/certs/kafka.truststore.jks"), "{error}");
    let stores = ["certs/kafka.keystore.jks", "certs/kafka.truststore.jks"];
    let error = bitnami(&stores, &[("KAFKA_CLIENT_PASSWORDS", "one")]).1.unwrap_err();
    assert_eq!(error, "KAFKA_CLIENT_USERS has 2 names, but KAFKA_CLIENT_PASSWORDS has 1 passwords");
    let error = bitnami(&stores, &[("KAFKA_INTER_BROKER_PASSWORD", "")]).1.unwrap_err();
    assert!(error.contains("set KAFKA_INTER_BROKER_USER and KAFKA_INTER_BROKER_PASSWORD"), "{error}");
}

#[test]
fn a_login_file_replaces_the_derived_users() {
    let stores = ["certs/kafka.keystore.jks", "certs/kafka.truststore.jks", "kafka_jaas.conf"];
    let (folder, settings) = bitnami(&stores, &[]);
    let settings = settings.unwrap();
    assert_eq!(settings.jaas_file(), Some(folder.path().join("kafka_jaas.conf").as_path()));
    assert!(!settings.contains("listener.name.sasl_ssl.plain.sasl.jaas.config"));
    let options = "-Xmx1g -Djava.security.auth.login.config=/etc/kafka/secrets/jaas.conf -Dx=y";
    let settings = self::settings(&[("KAFKA_OPTS", options)]).unwrap();
    assert_eq!(settings.jaas_file(), Some(Path::new("/etc/kafka/secrets/jaas.conf")));
}

#[test]
fn names_of_listeners_may_have_too_few_underscores() {
    let map = ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "SASL:SASL_SSL,SASL_SSL:SASL_SSL,MY-OWN:SSL");
    for (variable, name) in [
        ("KAFKA_LISTENER_NAME_SASL__SSL_SCRAM___SHA___512_SASL_JAAS_CONFIG", "sasl_ssl.scram-sha-512.sasl.jaas.config"),
        ("KAFKA_LISTENER_NAME_SASL_SSL_SCRAM_SHA_512_SASL_JAAS_CONFIG", "sasl_ssl.scram-sha-512.sasl.jaas.config"),
        ("KAFKA_LISTENER_NAME_SASL_PLAIN_SASL_JAAS_CONFIG", "sasl.plain.sasl.jaas.config"),
        ("KAFKA_LISTENER_NAME_MY_OWN_SSL_KEYSTORE_LOCATION", "my-own.ssl.keystore.location"),
        ("KAFKA_LISTENER_NAME_MY___OWN_SSL_KEYSTORE_LOCATION", "my-own.ssl.keystore.location"),
        ("KAFKA_LISTENER_NAME_OTHER_SSL_KEYSTORE_LOCATION", "other.ssl.keystore.location"),
        ("KAFKA_LISTENER_NAME_MY_OWN_PLUG_IN", "my.own.plug.in"),
    ] {
        let settings = settings(&[map, (variable, "x")]).unwrap();
        let name = format!("listener.name.{name}");
        assert_eq!(settings.get(&name), Some("x"), "{variable}: {settings:?}");
        let is_corrected = property_of_variable(ContainerImage::Apache, variable).as_deref() != Some(&name);
        let notices: Vec<_> = settings.notices().collect();
        let expected = if is_corrected { vec![format!("{variable} is read as {name}")] } else { vec![] };
        assert_eq!(notices, expected);
    }
}
