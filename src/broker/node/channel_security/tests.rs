use super::*;
use crate::config::fixtures::broker;

fn fixture(name: &str) -> String {
    format!("{}/src/base/security/tls/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
}

#[test]
fn who_logs_in_needs_a_certificate_only_if_the_listeners_own_key_says_so() {
    let plain =
        r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="b" user_a="b";"#;
    let (keystore, truststore) = (fixture("key-pkcs8.pem"), fixture("ca.pem"));
    let config = broker(&[
        ("listeners", "SSL://:1,SASL_SSL://:2,STRICT://:3"),
        ("listener.security.protocol.map", "SSL:SSL,SASL_SSL:SASL_SSL,STRICT:SASL_SSL"),
        ("inter.broker.listener.name", "SSL"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.sasl_ssl.plain.sasl.jaas.config", plain),
        ("listener.name.strict.plain.sasl.jaas.config", plain),
        ("ssl.keystore.location", &keystore),
        ("ssl.truststore.location", &truststore),
        ("ssl.client.auth", "required"),
        ("listener.name.strict.ssl.client.auth", "requested"),
    ]);
    let config = config.unwrap();
    let channels = ChannelSecurity::new(&config).unwrap();
    let auth = |listener| channels.keys(&config, listener).get(CLIENT_AUTH);
    assert_eq!(auth("SSL").as_deref(), Some("required"));
    assert_eq!(auth("SASL_SSL"), None);
    assert_eq!(auth("STRICT").as_deref(), Some("requested"));
    let ignored = ["SSL", "SASL_SSL", "STRICT"].map(|listener| channels.keys(&config, listener).ignores_client_auth());
    assert_eq!(ignored, [false, true, false]);
}

/// The same certificate in two forms, so that a file can change without another name.
const FORMS: [&str; 2] = ["key-pkcs8.pem", "key-sec1.pem"];

struct Files(tempfile::TempDir);

impl Files {
    fn new(names: &[&str]) -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        names.iter().for_each(|name| files.write(name, FORMS[0]));
        files
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }

    fn write(&self, name: &str, form: &str) {
        std::fs::copy(fixture(form), self.path(name)).unwrap();
    }

    fn damage(&self, name: &str) {
        std::fs::write(self.path(name), "half a file").unwrap();
    }
}

fn renew(channels: &ChannelSecurity) -> (bool, Vec<String>) {
    let (has_changed, errors) = channels.renew(&Stored::new(), Moment::Running);
    (has_changed, errors.iter().map(ToString::to_string).collect())
}

#[test]
fn a_bad_certificate_does_not_keep_another_listener_from_its_new_one() {
    let files = Files::new(&["one", "two"]);
    let config = broker(&[
        ("listeners", "PLAINTEXT://:1,ONE://:2,TWO://:3"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,ONE:SSL,TWO:SSL"),
        ("listener.name.one.ssl.keystore.location", &files.path("one")),
        ("listener.name.two.ssl.keystore.location", &files.path("two")),
    ]);
    let config = config.unwrap();
    let channels = ChannelSecurity::new(&config).unwrap();
    assert_eq!(renew(&channels), (false, vec![]));
    // Both ways round: the listeners have no order.
    for (bad, good, old) in [("one", "two", FORMS[0]), ("two", "one", FORMS[1])] {
        files.damage(bad);
        files.write(good, FORMS[1]);
        let (has_changed, errors) = renew(&channels);
        assert!(has_changed, "{good} has a new certificate");
        let expected = format!("listener {}: ssl.keystore.location: ", bad.to_uppercase());
        assert!(errors.len() == 1 && errors[0].starts_with(&expected), "{errors:?}");
        files.write(bad, old);
        assert_eq!(renew(&channels), (false, vec![]), "{bad} has its old one again");
    }
}

#[test]
fn connections_to_controllers_get_their_own_new_certificate_as_soon_as_it_is_whole() {
    let files = Files::new(&["own"]);
    let config = broker(&[
        ("process.roles", "broker"),
        ("node.id", "1"),
        ("listeners", "PLAINTEXT://:1"),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.voters", "9@localhost:9093"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL"),
        ("listener.name.controller.ssl.keystore.location", &files.path("own")),
        ("listener.name.controller.ssl.truststore.location", &fixture("ca.pem")),
    ]);
    let config = config.unwrap();
    let channels = ChannelSecurity::new(&config).unwrap();
    assert!(channels.tls.is_empty() && channels.has_certificates());
    files.damage("own");
    let (has_changed, errors) = renew(&channels);
    assert!(!has_changed && errors.len() == 1, "{errors:?}");
    assert!(errors[0].starts_with("connections to the listener CONTROLLER of other nodes: "), "{errors:?}");
    files.write("own", FORMS[1]);
    assert_eq!(renew(&channels), (true, vec![]));
    assert_eq!(renew(&channels), (false, vec![]));
}

#[test]
fn a_listeners_section_of_the_jaas_file_gets_the_system_properties() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let text = format!("sasl_plaintext.KafkaServer {{ {module} username=a password=b user_a=\"${{of.a}}\"; }};");
    std::fs::write(&file, text).unwrap();
    let config = |more: &str| {
        let options = format!("-D{}=file://{} {more}", java_options::JAAS_FILE, file.path().display());
        let variables = [
            ("KAFKA_OPTS", options.as_str()),
            ("KAFKA_LISTENERS", "PLAINTEXT://:1,SASL_PLAINTEXT://:2"),
            ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN"),
        ];
        let mut settings = crate::config::Settings::default();
        settings.load_environment(variables.map(|(name, value)| (name.to_owned(), value.to_owned()))).unwrap();
        BrokerConfig::new(settings).unwrap()
    };
    let refused = ChannelSecurity::new(&config("")).err().unwrap().to_string();
    assert!(
        refused.contains("SASL_PLAINTEXT") && refused.contains("user_a") && refused.contains("not set"),
        "{refused}"
    );
    let config = config("-Dof.a=secret");
    let channels = ChannelSecurity::new(&config).unwrap();
    assert!(channels.keys(&config, "SASL_PLAINTEXT").get(jaas::SERVER_SECTION).unwrap().contains("=\"secret\""));
}
