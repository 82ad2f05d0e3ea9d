use super::*;
use crate::config::java_options::ALL;

fn java(options: &str) -> Keys {
    Keys::new(&[(ALL, options)])
}

#[tokio::test]
async fn the_truststore_of_java_counts_where_no_other_is_set() {
    let ca = TestCa::new("CA");
    let option = |name| format!("-Xmx1g -Djavax.net.ssl.trustStore={}", fixture(name));
    let java_trust = java(&(option("trust-java.p12") + " -Djavax.net.ssl.trustStorePassword=store-secret"));
    let own = both(&key_store("key.jks"), &java_trust).with("ssl.client.auth", "required");
    let (server, client) = (own.server().unwrap(), own.client().unwrap());
    assert_eq!(connect(&server, &client, "localhost").await.1, Ok(()));
    let stranger = both(&ca.issue("alice", |_| {}), &java_trust).client().unwrap();
    assert!(connect(&server, &stranger, "localhost").await.0.unwrap_err().contains("does not trust"));

    let server = both(&own, &ca.trusted()).server().unwrap();
    assert!(connect(&server, &stranger, "localhost").await.0.is_ok());
    assert!(connect(&server, &client, "localhost").await.0.is_err());

    let error = java(&option("absent.jks")).client().err().unwrap().to_string();
    assert!(error.starts_with("javax.net.ssl.trustStore: ") && error.contains("cannot be read"), "{error}");
}

#[test]
fn options_that_cannot_be_honoured_stop_the_start() {
    let keys = key_store("key.jks").with("ssl.client.auth", "required");
    for option in [
        "com.sun.net.ssl.checkRevocation=TRUE",
        "javax.net.ssl.trustStoreType=PKCS11",
        "jdk.tls.server.SignatureSchemes=ed25519",
        "jdk.tls.server.cipherSuites=TLS_RSA_WITH_AES_128_CBC_SHA",
        "jdk.tls.namedGroups=ffdhe2048",
        "java.security.properties=/no/such/file",
    ] {
        let error = keys.with(ALL, format!("-D{option}")).server().err().unwrap_or_else(|| panic!("{option}"));
        assert!(error.to_string().starts_with(option.split('=').next().unwrap()), "{error}");
    }
    let error = java(&format!("-Djavax.net.ssl.keyStore={}", fixture("key.jks"))).server().err().unwrap();
    assert!(error.to_string().ends_with("javax.net.ssl.keyStore is not for listeners"), "{error}");
    // This listener verifies nothing.
    key_store("key.jks").with(ALL, "-Dcom.sun.net.ssl.checkRevocation=true").server().unwrap();
}

#[test]
fn a_file_of_security_properties_may_forbid_only_what_is_never_used() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let keys = key_store("key.jks").with(ALL, format!("-Djava.security.properties=={}", file.path().display()));
    let usual = "networkaddress.cache.ttl=30\njdk.tls.disabledAlgorithms=SSLv3, TLSv1, TLSv1.1, DTLSv1.0, RC4, DES, \\\n \
                 MD5withRSA, DH keySize < 2048, EC keySize < 224, RSA keySize < 2048, 3DES_EDE_CBC, anon, NULL, ECDH";
    std::fs::write(&file, usual).unwrap();
    keys.server().unwrap();
    for entry in ["TLSv1.2", "RSA keySize < 3072", "ChaCha20-Poly1305", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"] {
        std::fs::write(&file, format!("{usual}, {entry}")).unwrap();
        let error = keys.server().err().unwrap_or_else(|| panic!("{entry}")).to_string();
        assert!(error.contains(&format!("has {entry:?} in jdk.tls.disabledAlgorithms")), "{error}");
    }
}

#[tokio::test]
async fn groups_and_cipher_suites_are_limited() {
    for (name, of_client, one, other) in [
        ("jdk.tls.namedGroups", "jdk.tls.namedGroups", "secp384r1", "x25519"),
        (
            "jdk.tls.server.cipherSuites",
            "jdk.tls.client.cipherSuites",
            "TLS_AES_256_GCM_SHA384",
            "TLS_AES_128_GCM_SHA256",
        ),
    ] {
        let server = key_store("key.jks").with(ALL, format!("-D{name}={one}")).server().unwrap();
        for value in [one, other] {
            let client = trust_store("ca.pem").with(ALL, format!("-D{of_client}={value}")).client().unwrap();
            assert_eq!(connect(&server, &client, "localhost").await.0.is_ok(), value == one, "{value}");
        }
    }
}

#[tokio::test]
async fn identity_providers_get_the_stores_of_java() {
    let options = format!(
        "-Djavax.net.ssl.keyStore={} -Djavax.net.ssl.keyStorePassword=store-secret -Djavax.net.ssl.trustStore={}",
        fixture("key-java.p12"),
        fixture("trust.jks")
    );
    let client = java(&options).read(|keys| ClientTls::new(&|key| key_for_provider(key, &|_| None, keys))).unwrap();
    let provider = both(&key_store("key.jks"), &trust_store("ca.pem")).with("ssl.client.auth", "required");
    assert_eq!(connect(&provider.server().unwrap(), &client, "localhost").await.1, Ok(()));
}

#[test]
fn options_come_from_every_variable_that_java_reads() {
    let variables =
        [("KAFKA_OPTS", "-Da=own"), ("JAVA_TOOL_OPTIONS", "-Da=tool -Db=tool"), ("KAFKA_JMX_OPTS", "-Dc=jmx")];
    let mut settings = crate::config::Settings::default();
    settings.load_environment(variables.map(|(name, value)| (name.to_owned(), value.to_owned()))).unwrap();
    let values = ["a", "b", "c"].map(|name| crate::config::java_options::property(settings.java_options(), name));
    assert_eq!(values, [Some("own"), Some("tool"), Some("jmx")]);
}
