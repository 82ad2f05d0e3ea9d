//! `ottla container`: called by the start scripts of the container image. It turns environment variables into a properties
//! file for the broker, as the scripts of Kafka's images do.

use super::leftover_variables::Files;
use super::mounts::Mounts;
use super::{Switches, data_folder, image_guess, leftover_variables, registry_proxy, zookeeper};
use crate::config::container::client_auth::{self, is_stricter, old_image_asks_for_certificates};
use crate::config::container::{ContainerImage, RULES, is_for_logins, is_known, is_sample};
use crate::config::listener::SecurityProtocol;
use crate::config::{BrokerConfig, ConfigError, Origin, Settings, kafka_folder};
use crate::security::tls::ServerTls;
use clap::Subcommand;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Write as _;
use std::fs;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use thiserror::Error;

#[derive(Subcommand, Debug)]
pub(super) enum ContainerCommand {
    /// Run the start script of the image that the environment was written for.
    Start {
        /// Variables to set first, as for `run` of apache/kafka and cp-kafka.
        #[arg(value_name = "VARIABLE=value")]
        variables: Vec<String>,
    },
    /// Stand in for ZooKeeper, so that brokers can meet and health checks pass.
    Zookeeper {
        #[arg(value_name = "zookeeper.properties")]
        file: Option<PathBuf>,
    },
    /// Check the environment and write it to a properties file.
    Configure {
        /// A properties file. The environment overrides it; by bitnami's rules the environment is ignored.
        #[arg(long, value_name = "FILE")]
        mounted: Option<PathBuf>,
        /// The properties file to use if there is neither a mounted file nor a variable.
        #[arg(long, value_name = "FILE")]
        defaults: Option<PathBuf>,
        /// The file to write.
        #[arg(long, value_name = "FILE")]
        output: PathBuf,
    },
}

#[derive(Debug, Error)]
pub(super) enum ContainerError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("{0}: expected VARIABLE=value")]
    Argument(String),
    #[error("{0}")]
    Registry(String),
    #[error(
        "cannot run {path}: {source}. `ottla container start` works only in the container image; use `ottla serve`"
    )]
    Script { path: &'static str, source: std::io::Error },
    #[error("cannot write {path}: {source}{advice}")]
    Output { path: PathBuf, source: std::io::Error, advice: String },
}

/// Whether a variable sets a property, directly or through a file. A server that reads a properties file ignores these.
pub(super) fn is_property(variable: &str) -> bool {
    let is_for_broker = variable.starts_with("KAFKA_CREATE_TOPICS") || variable.contains("CLUSTER_ID");
    variable.starts_with("KAFKA_") && !is_for_broker && !is_for_logins(variable)
}

/// Where the start scripts write the broker's file. The first is for when the user's own file has the usual place.
pub(super) const WRITTEN_FILES: [&str; 4] = [
    "/tmp/kafka-server.properties",
    "/etc/kafka/kafka.properties",
    "/opt/bitnami/kafka/config/server.properties",
    "/opt/kafka/config/server.properties",
];

/// `/opt/ottla/own-file` in the image knows this line too.
const WRITTEN_HEAD: &str = "# Written at start, from the container's environment and configuration files.\n";

pub(super) fn is_written(path: &Path) -> bool {
    fs::read(path).is_ok_and(|bytes| bytes.starts_with(WRITTEN_HEAD.as_bytes()))
}

fn is_users(path: &str, mounts: &Mounts) -> bool {
    let path = Path::new(path);
    may_be_file(path) && (mounts.has(path) || !(is_written(path) || is_sample(path)))
}

/// A file that cannot be looked at may be what closes the broker. So it counts, and the start fails when it reads it.
fn may_be_file(path: &Path) -> bool {
    match path.metadata() {
        Ok(found) => found.is_file(),
        Err(error) => !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
    }
}

fn is_ubuntus_file_mounted() -> bool {
    let path = Path::new("/etc/kafka/server.properties");
    may_be_file(path) && !fs::read(path).is_ok_and(|bytes| bytes.starts_with(b"#!/opt/ottla/ubuntu"))
}

/// Before Kafka 4, the sample `config/server.properties` was for ZooKeeper. Commands for Strimzi's image override it.
pub(super) fn fitting_sample(file: PathBuf, overrides: &[String]) -> PathBuf {
    let names_zookeeper = overrides.iter().any(|given| given.starts_with("zookeeper.connect="));
    let is_unchanged = || fs::read(&file).ok() == fs::read("/etc/kafka/docker/server.properties").ok();
    if names_zookeeper && is_sample(&file) && is_unchanged() { "/etc/kafka/server.properties".into() } else { file }
}

pub(super) fn is_for_broker(environment: &BTreeMap<String, String>) -> bool {
    const OF_A_BROKER: &[&str] = &[
        "KAFKA_CFG_",
        "KAFKA_BROKER",
        "KAFKA_NODE",
        "KAFKA_ZOOKEEPER_CONNECT",
        "KAFKA_LISTENERS",
        "KAFKA_ADVERTISED_",
        "KAFKA_PROCESS_ROLES",
    ];
    environment.keys().any(|name| OF_A_BROKER.iter().any(|prefix| name.starts_with(prefix)))
}

/// Ubuntu's rules would drop such a variable, and it may name the authorizer or the log directories.
fn sets_known_key(environment: &BTreeMap<String, String>) -> bool {
    let mut keys = environment.keys().filter_map(|name| name.strip_prefix("KAFKA_"));
    keys.any(|key| is_known(&key.to_lowercase().replace('_', ".")))
}

/// Replaces this process with the start script. Returns only if that fails.
pub(super) fn start(variables: &[String], environment: Vec<(String, String)>) -> Result<Infallible, ContainerError> {
    let mut environment: BTreeMap<String, String> = environment.into_iter().collect();
    for given in variables {
        let Some((name, value)) = given.split_once('=') else { return Err(ContainerError::Argument(given.clone())) };
        environment.insert(name.to_owned(), value.to_owned());
    }
    if registry_proxy::is_wanted(&environment) {
        return registry_proxy::run(&environment).map_err(ContainerError::Registry);
    }

    let mounts = Mounts::of_this_process();
    let (image, because) = image_guess::guess(&environment, &mounts, |path| is_users(path, &mounts))?;
    let is_for_ubuntu = environment.contains_key("ZOOKEEPER_HOST") || is_ubuntus_file_mounted();
    let other_script = if zookeeper::is_wanted(&environment) || zookeeper::is_named_so(&environment) {
        Some("/usr/bin/zookeeper-server-start")
    } else {
        (is_for_ubuntu
            && image == ContainerImage::Apache
            && !Path::new("/mnt/shared/config/server.properties").try_exists().unwrap_or(true)
            && !is_for_broker(&environment)
            && !sets_known_key(&environment))
        .then_some("/opt/ottla/ubuntu")
    };
    if let Some(path) = other_script {
        let source = Command::new(path).env_clear().envs(environment).exec();
        return Err(ContainerError::Script { path, source });
    }

    match because {
        Some(reason) => println!("===> Starting by the rules of the {} image, because {reason}", image.name()),
        None => println!("===> Starting by the rules of the {} image", image.name()),
    }
    let (path, arguments): (&'static str, &[&str]) = match image {
        ContainerImage::Apache => ("/etc/kafka/docker/run", &[]),
        ContainerImage::Confluent => ("/etc/confluent/docker/run", &[]),
        ContainerImage::Bitnami => ("/opt/bitnami/scripts/kafka/entrypoint.sh", &["/opt/bitnami/scripts/kafka/run.sh"]),
        ContainerImage::Wurstmeister => ("/usr/bin/start-kafka.sh", &[]),
    };
    environment.insert(RULES.to_owned(), image.name().to_owned());
    let source = Command::new(path).args(arguments).env_clear().envs(environment).exec();
    Err(ContainerError::Script { path, source })
}

/// Writes the properties file. Prints notices about ignored settings to standard error.
pub(super) fn configure(
    mounted: Option<&Path>,
    defaults: Option<&Path>,
    output: &Path,
    environment: Vec<(String, String)>,
) -> Result<(), ContainerError> {
    let variables = environment.clone();
    let of_java_agent = address_of_java_agent(&environment);
    let is_incomplete = Switches::default().or_variables(&environment)?.completes_settings();
    let mut from_environment = Settings::default();
    from_environment.load_environment(environment.clone())?;
    let image = from_environment.container_image();
    let own = mounted;
    // A file in a folder that this user cannot enter may be what closes the broker.
    let mounted = mounted.filter(|path| path.try_exists().unwrap_or(true));
    let mut settings = Settings::default();
    if mounted.is_none() {
        super::allow_console_changes(&mut settings, &environment);
    }
    match mounted {
        Some(path) => settings.load_file(path)?,
        // The defaults are those of a single open broker.
        None if from_environment.is_empty() && is_incomplete => {
            settings.set("group.initial.rebalance.delay.ms", "0", Origin::Ottla)
        }
        None if from_environment.is_empty() => defaults.map_or(Ok(()), |path| settings.load_file(path))?,
        None => {}
    }
    let may_be_old_bitnami =
        !environment.iter().any(|(name, _)| name.starts_with("KAFKA_TLS_") || name == client_auth::OLD_VARIABLE);
    let allows_plaintext = environment.iter().any(|(name, _)| name == "ALLOW_PLAINTEXT_LISTENER");
    // Older images of Bitnami lay the variables over a file in their own folder. They may be what closes the broker.
    let is_only_a_base = |path: &Path| {
        path.starts_with("/opt/bitnami")
            && (!settings.contains("listeners") || closes_more(&from_environment, &settings))
    };
    match (image, mounted) {
        (Some(ContainerImage::Bitnami), Some(path)) if path.starts_with("/opt/bitnami") && !is_only_a_base(path) => {
            eprintln!(
                "ottla: {} exists, so environment variables are ignored, except for logs, ACLs and client certificates",
                path.display()
            );
            keep_logs_and_acls(&from_environment, &mut settings);
            keep_client_auth(environment, &mut settings)?;
        }
        (Some(ContainerImage::Bitnami), Some(path)) if !is_only_a_base(path) => {
            eprintln!("ottla: {} exists, so environment variables are ignored", path.display());
        }
        _ => settings.load_environment(environment)?,
    }
    if may_be_old_bitnami && asks_for_certificates_in_vain(&settings) {
        check_has_open_listener(&settings, allows_plaintext)?;
        eprintln!("ottla: the truststore has no password, so TLS clients need no certificate, as in bitnami/kafka 2");
        settings.set("ssl.client.auth", "none", Origin::Ottla);
    }
    if let (Some(image), false) = (image, data_folder::is_named(&settings)?) {
        data_folder::set_for(image, &mut settings, data_folder::User::NewBroker)?;
    }
    if image == Some(ContainerImage::Bitnami) {
        let mounts = Mounts::of_this_process();
        let unread = image_guess::file_for_other_image(|path| is_users(path, &mounts));
        leftover_variables::check(&settings, Files { mounted, unread }, &variables)?;
    }
    if let (Some((variable, address)), false) = (of_java_agent, settings.contains("metrics.address")) {
        eprintln!("ottla: metrics are served at {address}, the address of Prometheus' Java agent in {variable}");
        settings.set("metrics.address", address, Origin::Environment(variable.to_owned()));
    }
    if let Some(address) = settings.zookeeper_connect().map(str::to_owned) {
        // The broker sees neither the variables nor unknown keys.
        settings.set(kafka_folder::ZOOKEEPER_CONNECT, address, Origin::Ottla);
    }
    super::registry_port::set_default(&mut settings);
    // With `--secure`, `--cluster` or `--join` the settings are not complete yet. The broker adds the rest, and checks them then.
    if !is_incomplete {
        for notice in BrokerConfig::new(settings.clone())?.ignored_notices() {
            eprintln!("ottla: {notice}");
        }
    }
    // There was a notice about unknown keys, or the broker will give one.
    let entries = settings.entries().filter(|(name, _, _)| is_incomplete || is_known(name));
    // Without the secrets that `config.providers` has found. The broker finds them itself.
    write(output, entries).map_err(|source| {
        let advice = advice(&source, own);
        ContainerError::Output { path: output.to_owned(), source, advice }
    })
}

/// Version 0.2.0 ignored the file. Without these variables, an upgrade would lose records or open the broker.
fn keep_logs_and_acls(variables: &Settings, file: &mut Settings) {
    const OF_ACLS: [&str; 3] = ["authorizer.class.name", "super.users", "allow.everyone.if.no.acl.found"];
    let lacks_authorizer = !file.contains("authorizer.class.name");

    for (key, value, origin) in variables.entries() {
        let is_of_logs = key.starts_with("log.") && matches!(origin, Origin::Environment(_));
        if is_of_logs || (lacks_authorizer && OF_ACLS.contains(&key)) {
            file.set(key, value, origin);
        }
    }
}

/// Bitnami's images lay these variables over the file, too.
fn keep_client_auth(environment: Vec<(String, String)>, file: &mut Settings) -> Result<(), ConfigError> {
    let mut both = file.clone();
    both.load_environment(environment)?;

    let is_of_truststore = |key: &str| key.starts_with("ssl.truststore.");
    let lacks_truststore = !file.iter().any(|(key, _)| is_of_truststore(key));
    for (key, value, origin) in both.entries() {
        let for_all = file.get(client_auth::KEY).filter(|_| is_stricter("required", value));
        let of_file = file.get(key).or(for_all).unwrap_or_default();
        let asks_more = key.ends_with(client_auth::KEY) && is_stricter(value, of_file);
        if asks_more || (lacks_truststore && is_of_truststore(key)) {
            file.set(key, value, origin);
        }
    }
    Ok(())
}

/// Whether only the variables ask for authentication, TLS or ACLs.
fn closes_more(variables: &Settings, file: &Settings) -> bool {
    let is_closed = |settings: &Settings| {
        let map = settings.get("listener.security.protocol.map").unwrap_or_default();
        let mut names = settings.get("listeners").unwrap_or_default().split(',').filter_map(|one| one.split_once(':'));
        names.any(|(name, _)| {
            let mapped =
                map.split(',').filter_map(|entry| entry.split_once(':')).find(|one| one.0.trim() == name.trim());
            !mapped.map_or(name, |(_, protocol)| protocol).trim().eq_ignore_ascii_case("PLAINTEXT")
        })
    };
    let has_authorizer = |settings: &Settings| settings.contains("authorizer.class.name");
    !is_closed(file) && (is_closed(variables) || (has_authorizer(variables) && !has_authorizer(file)))
}

/// Newer images of Bitnami ask all TLS clients for certificates. Those from the time of ZooKeeper leave listeners with
/// Kafka's own names alone. With a truststore that nobody can read, only they have served clients.
fn asks_for_certificates_in_vain(settings: &Settings) -> bool {
    let is_derived = |key: &str| settings.origin(key) == Some(Origin::ContainerImage(ContainerImage::Bitnami));
    let is_for_old_image = settings.zookeeper_connect().is_some()
        && is_derived("ssl.client.auth")
        && is_derived("ssl.truststore.location")
        && !is_derived("ssl.keystore.location")
        && !settings.contains("ssl.truststore.password")
        && !old_image_asks_for_certificates(settings.get("listener.security.protocol.map").unwrap_or_default())
        && settings.get("listeners").is_some_and(|listeners| listeners.contains("SSL://"));
    let tls = || ServerTls::new(&|key| settings.get(key).map(Into::into));
    is_for_old_image && tls().is_err_and(|error| error.to_string().contains("needs its password"))
}

/// A guess about the image's age must not open a broker that has no other way in without authentication.
/// The old images do not start with such a listener unless a variable allows it.
fn check_has_open_listener(settings: &Settings, allows_plaintext: bool) -> Result<(), ConfigError> {
    let config = BrokerConfig::new(settings.clone())?;
    let hosts_of = |protocol: SecurityProtocol| {
        let listeners = config.listeners.broker.iter().filter(|listener| listener.protocol == protocol);
        listeners.map(|listener| listener.bind.host.as_deref().unwrap_or("0.0.0.0")).collect::<Vec<_>>()
    };

    let has_login = config.listeners.broker.iter().any(|listener| listener.protocol.has_login());
    let is_open = allows_plaintext && !has_login && !config.has_authorizer();
    let open = if is_open { hosts_of(SecurityProtocol::Plaintext) } else { Vec::new() };
    if hosts_of(SecurityProtocol::Ssl).iter().all(|host| open.contains(host) || open.contains(&"0.0.0.0")) {
        return Ok(());
    }
    Err(ConfigError::Relation(
        "the truststore needs its password to check the certificates of clients: set KAFKA_CFG_SSL_TRUSTSTORE_PASSWORD. If clients need no certificate, set KAFKA_TLS_CLIENT_AUTH=none".into(),
    ))
}

/// What to do if the file cannot be written. `own` is the place for a user's own file.
fn advice(error: &std::io::Error, own: Option<&Path>) -> String {
    match (error.kind(), own) {
        (ErrorKind::PermissionDenied, _) => {
            let user = rustix::process::geteuid().as_raw();
            format!("; group 0 can write to the image's folders: run the container with user: \"{user}:0\"")
        }
        (ErrorKind::ReadOnlyFilesystem, Some(own)) => {
            format!("; each start writes this file: put your own file at {}", own.display())
        }
        (ErrorKind::ReadOnlyFilesystem, None) => "; each start writes this file from the environment".to_owned(),
        _ => String::new(),
    }
}

/// The address of Prometheus' Java agent, and the variable that sets it:
/// `-javaagent:PATH/jmx_prometheus_javaagent.jar=[HOST:]PORT:FILE`. Users' scrapers expect metrics there.
fn address_of_java_agent(environment: &[(String, String)]) -> Option<(&'static str, String)> {
    ["KAFKA_OPTS", "KAFKA_JMX_OPTS", "KAFKA_JVM_PERFORMANCE_OPTS", "EXTRA_ARGS"].into_iter().find_map(|variable| {
        let (_, options) = environment.iter().find(|(name, _)| name == variable)?;
        let agents = options.split_whitespace().filter_map(|option| option.strip_prefix("-javaagent:"));
        let (_, asked) = agents
            .filter(|agent| agent.contains("jmx_prometheus_javaagent"))
            .find_map(|agent| agent.split_once('='))?;
        let parts: Vec<&str> = asked.split(':').collect();
        let port_of = |text: &str| text.parse::<u16>().ok().filter(|port| *port != 0);
        match parts.as_slice() {
            [port, ..] if port_of(port).is_some() => Some((variable, format!(":{port}"))),
            [host, port, ..] if port_of(port).is_some() => Some((variable, format!("{host}:{port}"))),
            _ => None,
        }
    })
}

fn write<'a>(output: &Path, entries: impl Iterator<Item = (&'a str, &'a str, Origin)>) -> std::io::Result<()> {
    let mut text = String::from(WRITTEN_HEAD);
    for (name, value, origin) in entries {
        let _ = writeln!(text, "# {origin}\n{name}={}", escaped(value));
    }
    // The file may contain passwords. It is truncated and not replaced, because the folder may belong to another user.
    let mut options = fs::OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o660).open(output)?;
    file.write_all(text.as_bytes())
}

/// Escapes a value as `java.util.Properties` does.
fn escaped(value: &str) -> String {
    let mut text = String::with_capacity(value.len());
    for (at, c) in value.chars().enumerate() {
        match c {
            '\\' => text.push_str("\\\\"),
            '\n' => text.push_str("\\n"),
            '\r' => text.push_str("\\r"),
            '\t' => text.push_str("\\t"),
            ' ' if at == 0 => text.push_str("\\ "),
            c => text.push(c),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    /// The configuration that a broker reads from the written file.
    fn configured(pairs: &[(&str, &str)], mounted: Option<&str>) -> Result<BrokerConfig, ContainerError> {
        let folder = tempfile::tempdir().unwrap();
        let (file, output) = (folder.path().join("mounted.properties"), folder.path().join("server.properties"));
        let defaults = folder.path().join("defaults.properties");
        fs::write(&defaults, "num.partitions=7\nlog.dirs=/d\n").unwrap();
        if let Some(text) = mounted {
            fs::write(&file, text).unwrap();
        }
        configure(Some(&file), Some(&defaults), &output, variables(pairs))?;
        let mut settings = Settings::default();
        settings.load_file(&output)?;
        Ok(BrokerConfig::new(settings)?)
    }

    #[test]
    fn the_written_file_contains_the_environments_settings() {
        let pairs = [("OTTLA_IMAGE", "confluent"), ("KAFKA_BROKER_RACK", " a\\\\b\tc "), ("KAFKA_NUM_PARTITIONS", "3")];
        let config = configured(&pairs, None).unwrap();
        assert_eq!(config.rack.as_deref(), Some("a\\b\tc"), "trimmed, as Kafka does");
        assert_eq!(config.num_partitions, 3);
        assert_eq!(config.log_dirs(), [PathBuf::from("/var/lib/kafka/data")]);
    }

    #[test]
    fn a_zookeeper_is_known_by_its_variables() {
        let is = |pairs: &[(&str, &str)]| zookeeper::is_wanted(&variables(pairs).into_iter().collect());
        assert!(is(&[("ZOOKEEPER_CLIENT_PORT", "2181"), ("KAFKA_OPTS", "-Dx=y"), ("KAFKA_HOME", "/opt/kafka")]));
        assert!(is(&[("ALLOW_ANONYMOUS_LOGIN", "yes")]));
        assert!(!is(&[("KAFKA_ZOOKEEPER_CONNECT", "z:2181")]) && !is(&[]));
        assert!(!is(&[("ZOOKEEPER_CONNECT", "z:2181"), ("BROKER_ID", "1")]));
        assert!(!is(&[("ZOOKEEPER_HOST", "z"), ("ZOOKEEPER_PORT", "2181")]));
        assert!(is(&[("ZOO_LOG", "x"), ("KAFKA_ADVERTISED_LISTENERS", "A://z:1"), ("KAFKA_ZOOKEEPER_CONNECT", "z:1")]));
        assert!(!is(&[("ZOO_LOG", "x"), ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://localhost:9092")]));
    }

    #[test]
    fn default_properties_apply_only_to_an_empty_environment() {
        let image = ("OTTLA_IMAGE", "apache");
        let config = configured(&[image, ("PATH", "/bin"), ("CLUSTER_ID", "x")], None).unwrap();
        assert_eq!((config.num_partitions, config.log_dirs()), (7, vec![PathBuf::from("/d")]));
        let config = configured(&[image, ("KAFKA_NODE_ID", "2")], None).unwrap();
        assert_eq!((config.num_partitions, config.node_id), (1, 2), "one variable replaces the defaults whole");
    }

    #[test]
    fn metrics_are_served_where_the_java_agent_would_serve_them() {
        let served = |pairs: &[(&str, &str)]| {
            let address = configured(pairs, None).unwrap().metrics_address().unwrap();
            (address.host, address.port)
        };
        let image = ("OTTLA_IMAGE", "apache");
        let agent = ("KAFKA_OPTS", "-Xlog:gc -javaagent:/opt/jmx_prometheus_javaagent-0.20.0.jar=7071:/opt/jmx.yml");
        assert_eq!(served(&[image, agent]), (None, 7071));
        assert_eq!(configured(&[image, agent], None).unwrap().num_partitions, 7, "the defaults are kept");
        assert_eq!(served(&[image, agent, ("KAFKA_METRICS_ADDRESS", ":9999")]), (None, 9999));
        let other = ("EXTRA_ARGS", "-javaagent:/jmx_prometheus_javaagent.jar=127.0.0.1:5556:/jmx.yml");
        assert_eq!(served(&[image, other]), (Some("127.0.0.1".into()), 5556));
        for nothing in [
            "-javaagent:/otel.jar=7071:x",
            "-javaagent:/jmx_prometheus_javaagent.jar",
            "-Dx=jmx_prometheus_javaagent.jar=1:2",
        ] {
            assert_eq!(served(&[image, ("KAFKA_OPTS", nothing)]), (None, 9404), "{nothing}");
        }
    }

    #[test]
    fn a_mounted_file_is_laid_under_the_environment_or_stands_alone() {
        let file = Some("num.partitions=2\nnode.id=9\n");
        let pairs = [("OTTLA_IMAGE", "apache"), ("KAFKA_NUM_PARTITIONS", "4")];
        let config = configured(&pairs, file).unwrap();
        assert_eq!((config.num_partitions, config.node_id), (4, 9));
        let pairs = [("OTTLA_IMAGE", "bitnami"), ("KAFKA_CFG_NUM_PARTITIONS", "4")];
        assert_eq!(configured(&pairs, file).unwrap().num_partitions, 2);
        assert_eq!(configured(&pairs, None).unwrap().num_partitions, 4);
    }

    #[test]
    fn bitnamis_own_listener_names_always_ask_for_certificates() {
        for map in ["SSL:SSL,INTERNAL:SASL_SSL", "INTERNAL:PLAINTEXT,CLIENT:SSL", "MY_EXTERNAL:SSL"] {
            assert!(old_image_asks_for_certificates(map), "{map}");
        }
        assert!(!old_image_asks_for_certificates("INTERNAL:PLAINTEXT,CLIENT:SASL_SSL,SSL:SSL"));
    }

    #[test]
    fn a_file_with_tls_does_not_hide_the_variables_for_client_certificates() {
        for variable in ["KAFKA_TLS_CLIENT_AUTH", "KAFKA_CFG_SSL_CLIENT_AUTH"] {
            let mut file = Settings::default();
            file.set("listeners", "SSL://:9092", Origin::Override);
            keep_client_auth(variables(&[(variable, "required")]), &mut file).unwrap();
            keep_client_auth(variables(&[(variable, "none")]), &mut file).unwrap();
            assert_eq!(file.get(client_auth::KEY), Some("required"), "{variable}");
        }
    }

    #[test]
    fn a_mounted_file_that_cannot_be_reached_is_not_left_out() {
        let folder = tempfile::tempdir().unwrap();
        // Root may enter any folder, but cannot follow this link.
        let unreachable = folder.path().join("config");
        std::os::unix::fs::symlink(&unreachable, &unreachable).unwrap();

        let (mounted, output) = (unreachable.join("server.properties"), folder.path().join("out"));
        let error = configure(Some(&mounted), None, &output, Vec::new()).unwrap_err().to_string();
        assert!(error.contains("server.properties") && !output.exists(), "{error}");

        assert!(is_users(mounted.to_str().unwrap(), &Mounts::default()), "it decides whose rules apply");
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/image/rootfs/opt/ottla/own-file");
        let mut bash = Command::new("bash");
        bash.args(["-euc", r#". "$0"; ottla_mounted_file "$@""#, script]).args([&output, &output, &mounted]);
        assert_eq!(String::from_utf8(bash.output().unwrap().stdout).unwrap().trim(), mounted.to_str().unwrap());
    }

    #[test]
    fn an_unwritable_file_is_reported_with_advice() {
        let (denied, read_only) = (ErrorKind::PermissionDenied.into(), ErrorKind::ReadOnlyFilesystem.into());
        assert!(advice(&denied, None).contains(":0\""));
        assert!(advice(&read_only, Some(Path::new("/mnt/own.properties"))).ends_with("/mnt/own.properties"));
        let pairs = variables(&[("OTTLA_IMAGE", "apache")]);
        let message = configure(None, None, Path::new("/none/x.properties"), pairs).unwrap_err().to_string();
        assert!(message.starts_with("cannot write /none/x.properties"), "{message}");
    }

    #[test]
    fn errors_are_reported_before_anything_is_written() {
        let pairs = [("OTTLA_IMAGE", "apache"), ("KAFKA_NUM_PARTITIONS", "none")];
        let message = configured(&pairs, None).unwrap_err().to_string();
        assert!(message.contains("num.partitions from the environment variable KAFKA_NUM_PARTITIONS"), "{message}");
    }
}
