//! Under Bitnami's rules, Ottla reads both `KAFKA_CFG_X` and `KAFKA_X`. Each real image ignores one of the two, so compose
//! files carry old values in it. Such a value must not delete records, or let more clients in, when Ottla adopts them.

mod entrances;

use std::collections::BTreeSet;
use std::path::Path;

use crate::adopt::Adopted;
use crate::config::container::{ContainerImage, RULES, is_for_logins};
use crate::config::{BrokerConfig, ConfigError, Origin, Settings, TopicConfig, kafka_folder, meta_properties};
use crate::types::path_ext::PathExt;
use entrances::has_more_entrances;

/// Without `KAFKA_` or `KAFKA_CFG_`.
const OF_RETENTION: [&str; 9] = [
    "LOG_RETENTION_MS",
    "LOG_RETENTION_MINUTES",
    "LOG_RETENTION_HOURS",
    "LOG_RETENTION_BYTES",
    "LOG_CLEANUP_POLICY",
    "LOG_CLEANER_DELETE_RETENTION_MS",
    "LOG_CLEANER_MIN_COMPACTION_LAG_MS",
    "OFFSETS_RETENTION_MINUTES",
    "UNCLEAN_LEADER_ELECTION_ENABLE",
];
const OF_ACCESS: [&str; 3] = ["AUTHORIZER_CLASS_NAME", "ALLOW_EVERYONE_IF_NO_ACL_FOUND", "SUPER_USERS"];
/// The ends of the names that decide who logs in, and as whom. They may have a listener's prefix.
const OF_LOGINS: [&str; 3] = ["SASL_JAAS_CONFIG", "SSL_PRINCIPAL_MAPPING_RULES", "PRINCIPAL_TO_LOCAL_RULES"];
/// The ends of the names that decide where clients connect, and what they may show there.
const OF_ENTRANCES: [&str; 7] = [
    "LISTENERS",
    "LISTENER_SECURITY_PROTOCOL_MAP",
    "SASL_ENABLED_MECHANISMS",
    "SSL_TRUSTSTORE_LOCATION",
    "SSL_TRUSTSTORE_CERTIFICATES",
    "TRUSTSTORE_FILE",
    "CLIENT_AUTH",
];
/// Kafka needs one of these.
const OF_METADATA: [&str; 2] = ["PROCESS_ROLES", "ZOOKEEPER_CONNECT"];
/// Bitnami reads these in both spellings.
const ALIASES: [&str; 5] = [
    "LOG_RETENTION_HOURS",
    "LOG_RETENTION_BYTES",
    "LISTENERS",
    "ADVERTISED_LISTENERS",
    "LISTENER_SECURITY_PROTOCOL_MAP",
];

const PLAIN: &str = "KAFKA_";
const BITNAMI: &str = "KAFKA_CFG_";
/// Only Bitnami's image reads these, too. They have no other spelling.
const BITNAMI_TLS: &str = "KAFKA_TLS_";

/// The user's properties files.
#[derive(Clone, Copy, Default)]
pub(super) struct Files<'a> {
    /// The one that Bitnami's rules have found.
    pub mounted: Option<&'a Path>,
    /// One at the place of another image.
    pub unread: Option<&'a Path>,
}

/// Refuses the first start on Kafka's records if a variable that Kafka has ignored would keep less, or allow more.
pub(super) fn check(settings: &Settings, files: Files, variables: &[(String, String)]) -> Result<(), ConfigError> {
    let key = if settings.contains("log.dirs") { "log.dirs" } else { "log.dir" };
    let Some(folder) = kafkas_folder(settings.get(key).unwrap_or_default()) else { return Ok(()) };

    // Kafka has used this folder, so its image has read the setting that names it.
    let was_bitnami = folder.starts_with("/bitnami")
        || names_metadata_only_for_bitnami(files.unread.or(files.mounted), variables)?
        || match settings.origin(key) {
            Some(Origin::Environment(variable)) => variable != "KAFKA_LOG_DIRS" && variable != "KAFKA_LOG_DIR",
            Some(Origin::File(_)) => true,
            _ => false,
        };
    let unread = files.unread.filter(|_| !was_bitnami);
    let file = unread.or(files.mounted);
    let Err(refusal) = unread
        .map_or(Ok(()), |file| check_unread_file(settings, file, variables))
        .and_then(|()| check_users(was_bitnami, settings, variables))
        .and_then(|()| check_against(was_bitnami, settings, file, variables))
        .and_then(|()| check_entrances(was_bitnami, settings, file, variables))
    else {
        return Ok(());
    };

    // After the way back, a start adopts the records anew. It repeats a refusal, but perhaps not a disk's error.
    let is_pending = |config| Adopted::is_pending(&config).unwrap_or_else(|error| !error.is_refusal());
    let is_swap = !kafka_folder::home_of(folder).exists() || BrokerConfig::new(settings.clone()).is_ok_and(is_pending);
    if is_swap { Err(refusal) } else { Ok(()) }
}

/// The first of these log directories that Kafka has used. One that does not answer counts too, unless this is a
/// broker of Ottla with a failed disk.
fn kafkas_folder(log_dirs: &str) -> Option<&Path> {
    let folders = || log_dirs.split(',').map(str::trim).filter(|name| !name.is_empty()).map(Path::new);
    let is_ottlas = || folders().any(|folder| folder.join(meta_properties::OWN).is_there());

    let known = folders().find(|folder| kafka_folder::is_of_kafka(folder));
    known.or_else(|| folders().find(|folder| kafka_folder::may_be_of_kafka(folder)).filter(|_| !is_ottlas()))
}

/// No other image could have started then, whichever variable names the folder.
fn names_metadata_only_for_bitnami(file: Option<&Path>, variables: &[(String, String)]) -> Result<bool, ConfigError> {
    let mut of_file = Settings::default();
    let for_other_image = file.filter(|path| !path.starts_with("/opt/bitnami") && !path.starts_with("/bitnami"));
    for_other_image.map_or(Ok(()), |path| of_file.load_file(path))?;
    if of_file.contains("process.roles") || of_file.zookeeper_connect().is_some() {
        return Ok(false);
    }

    let is_set = |prefix: &str| {
        let mut names = variables.iter().filter_map(|(variable, _)| variable.strip_prefix(prefix));
        names.any(|name| OF_METADATA.contains(&name))
    };
    Ok(is_set(BITNAMI) && !is_set(PLAIN))
}

/// One leftover variable is enough to choose Bitnami's rules. They leave out the whole file that Kafka has read.
fn check_unread_file(settings: &Settings, file: &Path, variables: &[(String, String)]) -> Result<(), ConfigError> {
    let mut of_kafka = Settings::default();
    of_kafka.load_file(file)?;
    let read = variables.iter().filter(|(variable, _)| ignored_name(false, variable).is_none()).cloned();
    of_kafka.load_environment(read.chain([rules_of(ContainerImage::Apache)]))?;

    let drops_logins = has_other_logins(&of_kafka, settings);
    let harm = if keeps_less(&retention_of(settings)?, &retention_of(&of_kafka)?) {
        "keep less"
    } else if drops_logins || allows_more(settings, &of_kafka) || has_more_entrances(settings, &of_kafka) {
        "allow more"
    } else {
        return Ok(());
    };
    Err(ConfigError::Relation(format!(
        "Ottla follows the rules of Bitnami's image here. They ignore {}, so Ottla would {harm} than Kafka. Name Kafka's image in {RULES}: apache or wurstmeister. If Kafka has ignored that file too, remove it",
        file.display()
    )))
}

fn rules_of(image: ContainerImage) -> (String, String) {
    (RULES.to_owned(), image.name().to_owned())
}

/// Only Bitnami's image makes users of `KAFKA_CLIENT_USERS` and its like.
fn check_users(was_bitnami: bool, settings: &Settings, variables: &[(String, String)]) -> Result<(), ConfigError> {
    let is_derived = |(key, value, origin): (&str, &str, Origin)| {
        key.ends_with("sasl.jaas.config") && value.contains(" user_") && matches!(origin, Origin::ContainerImage(_))
    };
    if was_bitnami || (settings.declared_users().is_empty() && !settings.entries().any(is_derived)) {
        return Ok(());
    }

    let names = variables.iter().map(|(variable, _)| variable.as_str());
    let names: Vec<&str> = names.filter(|variable| is_for_logins(variable) && variable.contains("_USER")).collect();
    Err(ConfigError::Relation(format!(
        "the image that has written these records makes no users of Bitnami's variables, but Ottla would let them log in. Remove them and their passwords: {}. If it was Bitnami's image, name the folder in KAFKA_CFG_LOG_DIRS",
        names.join(", ")
    )))
}

fn check_against(
    was_bitnami: bool,
    settings: &Settings,
    file: Option<&Path>,
    variables: &[(String, String)],
) -> Result<(), ConfigError> {
    let is_checked = |name: &str| OF_RETENTION.contains(&name) || OF_ACCESS.contains(&name) || is_of_logins(name);
    let was_ignored = |variable: &str| ignored_name(was_bitnami, variable).is_some_and(is_checked);
    let leftovers = in_force(settings, &was_ignored);
    if leftovers.is_empty() {
        return Ok(());
    }

    let mut of_kafka = Settings::default();
    file.map_or(Ok(()), |path| of_kafka.load_file(path))?;
    of_kafka.load_environment(variables.iter().filter(|(variable, _)| !was_ignored(variable)).cloned())?;
    let harm = if keeps_less(&retention_of(settings)?, &retention_of(&of_kafka)?) {
        "keep less"
    } else if allows_more(settings, &of_kafka) || has_other_logins(settings, &of_kafka) {
        "allow more"
    } else {
        return Ok(());
    };
    Err(refusal(was_bitnami, &leftovers, harm))
}

/// As [`check_against`], for listeners, SASL mechanisms and client certificates.
fn check_entrances(
    was_bitnami: bool,
    settings: &Settings,
    file: Option<&Path>,
    variables: &[(String, String)],
) -> Result<(), ConfigError> {
    let is_checked = |name: &str| OF_ENTRANCES.iter().any(|end| name.ends_with(end));
    let mut leftovers = in_force(settings, &|variable| ignored_name(was_bitnami, variable).is_some_and(is_checked));
    if leftovers.is_empty() {
        return Ok(());
    }

    // Only Bitnami's image has defaults for the mechanisms and the truststore.
    let image = if was_bitnami { ContainerImage::Bitnami } else { ContainerImage::Apache };
    let read = variables.iter().filter(|(variable, _)| !leftovers.contains(variable)).cloned();
    let mut of_kafka = Settings::default();
    file.map_or(Ok(()), |path| of_kafka.load_file(path))?;
    // If Kafka could not have started without these variables, people have added them for Ottla.
    let could_start = of_kafka.load_environment(read.chain([rules_of(image)])).is_ok();

    // Without a key, the other image has served no TLS. So it was Bitnami's after all that has read these.
    let is_of_key = |key: &str| key.ends_with("ssl.keystore.location") || key.ends_with("ssl.keystore.key");
    if !of_kafka.iter().any(|(key, _)| is_of_key(key)) {
        leftovers.retain(|variable| !variable.starts_with(BITNAMI_TLS));
    }

    if could_start && !leftovers.is_empty() && has_more_entrances(settings, &of_kafka) {
        return Err(refusal(was_bitnami, &leftovers, "allow more"));
    }
    Ok(())
}

/// The name without its prefix, if Kafka's image has ignored the variable.
fn ignored_name(was_bitnami: bool, variable: &str) -> Option<&str> {
    let of_bitnami = variable.strip_prefix(BITNAMI).or_else(|| variable.strip_prefix(BITNAMI_TLS));
    if !was_bitnami {
        return of_bitnami;
    }
    // The longer prefixes begin with the shorter one.
    variable.strip_prefix(PLAIN).filter(|name| of_bitnami.is_none() && !ALIASES.contains(name))
}

fn in_force(settings: &Settings, is_wanted: &dyn Fn(&str) -> bool) -> Vec<String> {
    let variables = settings.entries().filter_map(|(_, _, origin)| match origin {
        Origin::Environment(variable) if is_wanted(&variable) => Some(variable),
        _ => None,
    });
    // One variable can set two keys.
    BTreeSet::from_iter(variables).into_iter().collect()
}

fn refusal(was_bitnami: bool, leftovers: &[String], harm: &str) -> ConfigError {
    let read_prefix = if was_bitnami { BITNAMI } else { PLAIN };
    let other_name = if leftovers.iter().any(|variable| variable.starts_with(BITNAMI_TLS)) {
        "name it after Kafka's key, as in KAFKA_SSL_TRUSTSTORE_LOCATION,".to_owned()
    } else {
        format!("let its name begin with {read_prefix}")
    };
    ConfigError::Relation(format!(
        "the image that has written these records ignores {}, but Ottla would {harm} because of that. Remove the variable, or {other_name} if you mean it",
        leftovers.join(" and ")
    ))
}

/// The other settings may be incomplete.
fn retention_of(settings: &Settings) -> Result<BrokerConfig, ConfigError> {
    let mut only = Settings::default();
    for (key, value, origin) in settings.entries() {
        if OF_RETENTION.contains(&key.to_uppercase().replace('.', "_").as_str()) {
            only.set(key, value, origin);
        }
    }
    BrokerConfig::new(only)
}

fn allows_more(one: &Settings, other: &Settings) -> bool {
    let text = |settings: &Settings, key: &str| settings.get(key).unwrap_or_default().trim().to_owned();
    let allows_all = |settings| text(settings, "allow.everyone.if.no.acl.found").eq_ignore_ascii_case("true");
    let others = text(other, "super.users");
    let is_new = |user: &str| !user.trim().is_empty() && others.split(';').all(|known| known.trim() != user.trim());

    let has_authorizer = |settings| !text(settings, "authorizer.class.name").is_empty();
    let has_new_super_user = text(one, "super.users").split(';').any(is_new);
    has_authorizer(other) && (!has_authorizer(one) || (allows_all(one) && !allows_all(other)) || has_new_super_user)
}

fn is_of_logins(name: &str) -> bool {
    OF_LOGINS.iter().any(|end| name.ends_with(end))
}

fn has_other_logins(one: &Settings, other: &Settings) -> bool {
    let protocols = ["listeners", "listener.security.protocol.map"].map(|key| one.get(key).unwrap_or_default());
    let has_logins = protocols.iter().any(|text| text.contains("SASL") || text.contains("SSL"));
    let differs = |(key, value, _): (&str, &str, Origin)| {
        is_of_logins(&key.to_uppercase().replace('.', "_")) && other.get(key) != Some(value)
    };
    has_logins && one.entries().any(differs)
}

fn keeps_less(one: &BrokerConfig, other: &BrokerConfig) -> bool {
    let (topics, others) = (&one.topic_defaults, &other.topic_defaults);
    let limit = |config: &TopicConfig, value: i64| if config.cleanup_delete && value >= 0 { value } else { i64::MAX };
    (topics.cleanup_compact && !others.cleanup_compact)
        || limit(topics, topics.retention_ms) < limit(others, others.retention_ms)
        || limit(topics, topics.retention_bytes) < limit(others, others.retention_bytes)
        || topics.delete_retention_ms < others.delete_retention_ms
        || topics.min_compaction_lag_ms < others.min_compaction_lag_ms
        || (topics.unclean_leader_election_enable && !others.unclean_leader_election_enable)
        || one.offsets_retention_minutes < other.offsets_retention_minutes
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn read(given: &str) -> (Settings, Vec<(String, String)>) {
        let pairs = given.split(' ').chain(["OTTLA_IMAGE=bitnami"]).filter_map(|pair| pair.split_once('='));
        let variables: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let mut settings = Settings::default();
        settings.load_environment(variables.clone()).unwrap();
        (settings, variables)
    }

    #[test]
    fn only_a_variable_that_was_ignored_and_keeps_less_or_allows_more_is_refused() {
        for (was_bitnami, given, is_refused) in [
            (true, "KAFKA_CFG_LOG_RETENTION_HOURS=-1 KAFKA_LOG_RETENTION_MS=3600000", true),
            (true, "KAFKA_LOG_CLEANUP_POLICY=compact", true),
            (true, "KAFKA_OFFSETS_RETENTION_MINUTES=5", true),
            (true, "KAFKA_LOG_RETENTION_MS=-1", false),
            (true, "KAFKA_LOG_RETENTION_HOURS=1", false),
            (true, "KAFKA_CFG_LOG_RETENTION_MS=5 KAFKA_LOG_RETENTION_MS=5", false),
            (false, "KAFKA_CFG_LOG_RETENTION_HOURS=1", true),
            (false, "KAFKA_LOG_RETENTION_MS=5", false),
            (true, "KAFKA_CFG_AUTHORIZER_CLASS_NAME=a KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true", true),
            (true, "KAFKA_CFG_AUTHORIZER_CLASS_NAME=a KAFKA_SUPER_USERS=User:ANONYMOUS", true),
            (true, "KAFKA_CFG_AUTHORIZER_CLASS_NAME=a KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=false", false),
            (true, "KAFKA_AUTHORIZER_CLASS_NAME=a KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true", false),
            (true, "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1 KAFKA_SASL_JAAS_CONFIG=old", true),
            (true, "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1 KAFKA_CFG_SASL_JAAS_CONFIG=own", false),
            (true, "KAFKA_CFG_LISTENERS=PLAINTEXT://:1 KAFKA_SSL_PRINCIPAL_MAPPING_RULES=old", false),
        ] {
            let (settings, variables) = read(given);
            assert_eq!(check_against(was_bitnami, &settings, None, &variables).is_err(), is_refused, "{given}");
        }
    }

    #[test]
    fn no_user_comes_from_variables_that_another_image_has_ignored() {
        let users = "KAFKA_CLIENT_USERS=admin KAFKA_CLIENT_PASSWORDS=old";
        for (was_bitnami, protocol, mechanism, is_refused) in [
            (false, "SASL_PLAINTEXT", "PLAIN", true),
            (false, "SASL_PLAINTEXT", "SCRAM-SHA-256", true),
            (true, "SASL_PLAINTEXT", "SCRAM-SHA-256", false),
            (false, "PLAINTEXT", "PLAIN", false),
        ] {
            let given = format!("{users} KAFKA_LISTENERS={protocol}://:1 KAFKA_SASL_ENABLED_MECHANISMS={mechanism}");
            let (settings, variables) = read(&given);
            assert_eq!(check_users(was_bitnami, &settings, &variables).is_err(), is_refused, "{given}");
        }
    }

    #[test]
    fn no_listener_mechanism_or_truststore_comes_from_an_ignored_variable() {
        let folder = tempfile::tempdir().unwrap();
        for (name, bytes) in [
            ("recovery-point-offset-checkpoint", "0\n0\n"),
            ("kafka.keystore.jks", "key"),
            ("kafka.truststore.jks", "new"),
            ("copy.jks", "new"),
            ("old.jks", "old"),
        ] {
            fs::write(folder.path().join(name), bytes).unwrap();
        }

        let tls = "KAFKA_CFG_LOG_DIRS=DIR KAFKA_MOUNTED_CONF_DIR=DIR KAFKA_CFG_LISTENERS=SSL://:1";
        let sasl = "KAFKA_CFG_LOG_DIRS=DIR KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1";
        let apache =
            "KAFKA_LOG_DIRS=DIR KAFKA_ADVERTISED_LISTENERS=SASL_PLAINTEXT://a:1 KAFKA_SASL_ENABLED_MECHANISMS=GSSAPI";
        let bitnami_alias =
            "KAFKA_LOG_DIRS=DIR KAFKA_ADVERTISED_LISTENERS=SASL_PLAINTEXT://a:1 KAFKA_CFG_ZOOKEEPER_CONNECT=a:3";
        let apache_tls =
            "KAFKA_LOG_DIRS=DIR KAFKA_LISTENERS=SSL://:1 KAFKA_SSL_KEYSTORE_LOCATION=DIR/kafka.keystore.jks";
        let apache_mtls = &*format!("{apache_tls} KAFKA_SSL_CLIENT_AUTH=required");
        let trusting = &*format!("{apache_mtls} KAFKA_SSL_TRUSTSTORE_LOCATION=DIR/copy.jks");
        let tls_by_aliases = "KAFKA_LOG_DIRS=DIR KAFKA_MOUNTED_CONF_DIR=DIR KAFKA_LISTENERS=SSL://:1";
        let local = "KAFKA_LOG_DIRS=DIR KAFKA_HOST_NAME=127.0.0.1";
        for (base, more, is_refused) in [
            (apache_mtls, "KAFKA_TLS_TRUSTSTORE_FILE=DIR/old.jks", true),
            (apache_tls, "KAFKA_TLS_TRUSTSTORE_FILE=DIR/old.jks KAFKA_TLS_CLIENT_AUTH=none", false),
            (trusting, "KAFKA_TLS_TRUSTSTORE_FILE=DIR/old.jks", false),
            (trusting, "KAFKA_TLS_SSL_CLIENT_AUTH=none", true),
            (trusting, "KAFKA_CFG_LISTENER_NAME_SSL_SSL_CLIENT_AUTH=requested", true),
            (trusting, "KAFKA_TLS_SSL_CLIENT_AUTH=required", false),
            (tls, "KAFKA_TLS_TRUSTSTORE_FILE=DIR/old.jks", false),
            (tls, "KAFKA_TLS_SSL_CLIENT_AUTH=none", false),
            (tls_by_aliases, "KAFKA_TLS_TRUSTSTORE_FILE=DIR/old.jks", false),
            (local, "KAFKA_CFG_LISTENERS=PLAINTEXT://:9092", true),
            (local, "KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://a:9092", true),
            (local, "KAFKA_CFG_LISTENERS=PLAINTEXT://localhost:9092", false),
            (tls, "KAFKA_SSL_TRUSTSTORE_LOCATION=DIR/old.jks", true),
            (tls, "KAFKA_LISTENER_NAME_SSL_SSL_TRUSTSTORE_LOCATION=DIR/old.jks", true),
            (tls, "KAFKA_SSL_TRUSTSTORE_CERTIFICATES=old", true),
            (tls, "KAFKA_SSL_TRUSTSTORE_LOCATION=DIR/copy.jks", false),
            (tls, "KAFKA_CFG_SSL_TRUSTSTORE_LOCATION=DIR/old.jks", false),
            (tls, "KAFKA_SSL_TRUSTSTORE_LOCATION=DIR/old.jks KAFKA_TLS_CLIENT_AUTH=none", false),
            (tls, "KAFKA_SASL_ENABLED_MECHANISMS=OAUTHBEARER", false),
            (sasl, "KAFKA_SASL_ENABLED_MECHANISMS=PLAIN,OAUTHBEARER", true),
            (sasl, "KAFKA_SASL_ENABLED_MECHANISMS=PLAIN", false),
            (sasl, "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=SASL_PLAINTEXT:PLAINTEXT", false),
            (apache, "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1,PLAINTEXT://:2", true),
            (apache, "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=SASL_PLAINTEXT:PLAINTEXT", true),
            (apache, "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1", false),
            (bitnami_alias, "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1,PLAINTEXT://:2", false),
            (bitnami_alias, "KAFKA_CFG_LOG_RETENTION_HOURS=24", false),
            (bitnami_alias, "KAFKA_LOG_RETENTION_MS=60000", true),
            ("KAFKA_LOG_DIRS=DIR", "KAFKA_CFG_LISTENERS=PLAINTEXT://:2", false),
        ] {
            let given = format!("{base} {more}").replace("=DIR", &format!("={}", folder.path().display()));
            let (settings, variables) = read(&given);
            assert_eq!(check(&settings, Files::default(), &variables).is_err(), is_refused, "{given}");
        }
    }

    #[test]
    fn a_leftover_variable_does_not_hide_the_file_that_kafka_has_read() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("recovery-point-offset-checkpoint"), "0\n0\n").unwrap();
        let file = folder.path().join("server.properties");

        let leftover = "KAFKA_CFG_NUM_PARTITIONS=1";
        let local = "listeners=PLAINTEXT://127.0.0.1:1,CONTROLLER://:2\ncontroller.listener.names=CONTROLLER";
        for (text, more, is_refused) in [
            ("log.retention.ms=-1", leftover, true),
            ("log.retention.ms=-1", "KAFKA_CFG_LOG_RETENTION_HOURS=-1", false),
            ("log.retention.ms=-1", "KAFKA_CFG_PROCESS_ROLES=broker", false),
            ("authorizer.class.name=a", leftover, true),
            ("listeners=SASL_PLAINTEXT://:9092", leftover, true),
            ("listeners=PLAINTEXT://:9092", leftover, false),
            (local, "KAFKA_CFG_LISTENERS=PLAINTEXT://0.0.0.0:1", true),
            (local, "KAFKA_CFG_LISTENERS=PLAINTEXT://[::1]:1", false),
            ("listeners=SASL_PLAINTEXT://a:1", "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1", true),
        ] {
            fs::write(&file, text).unwrap();
            let (settings, variables) = read(&format!("KAFKA_LOG_DIRS={} {more}", folder.path().display()));
            let files = Files { mounted: None, unread: Some(&file) };
            assert_eq!(check(&settings, files, &variables).is_err(), is_refused, "{text} with {more}");
        }
    }

    #[test]
    fn an_empty_or_failing_disk_does_not_switch_the_check_off() {
        let root = tempfile::tempdir().unwrap();
        for (name, file) in [("kafkas", "recovery-point-offset-checkpoint"), ("ottlas", meta_properties::OWN)] {
            fs::create_dir(root.path().join(name)).unwrap();
            fs::write(root.path().join(name).join(file), "").unwrap();
        }
        std::os::unix::fs::symlink("failing", root.path().join("failing")).unwrap();

        for (folders, is_refused) in [("/new,/kafkas", true), ("/failing", true), ("/failing,/ottlas", false)] {
            let folders = folders.replace('/', &format!("{}/", root.path().display()));
            let (settings, variables) = read(&format!("KAFKA_CFG_LOG_DIRS={folders} KAFKA_LOG_RETENTION_MS=5"));
            assert_eq!(check(&settings, Files::default(), &variables).is_err(), is_refused, "{folders}");
        }
    }

    #[test]
    fn another_image_could_have_started_with_the_roles_in_its_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (_, variables) = read("KAFKA_CFG_PROCESS_ROLES=broker");
        assert!(names_metadata_only_for_bitnami(Some(file.path()), &variables).unwrap());

        std::fs::write(&file, "process.roles=broker\n").unwrap();
        assert!(!names_metadata_only_for_bitnami(Some(file.path()), &variables).unwrap());

        let of_bitnami = Path::new("/opt/bitnami/kafka/config/server.properties");
        assert!(names_metadata_only_for_bitnami(Some(of_bitnami), &variables).unwrap());
    }

    #[test]
    fn only_the_swap_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let (settings, variables) =
            read(&format!("KAFKA_CFG_LOG_DIRS={} KAFKA_LOG_RETENTION_MS=5", folder.path().display()));
        assert!(check(&settings, Files::default(), &variables).is_ok());

        std::fs::write(folder.path().join("recovery-point-offset-checkpoint"), "0\n0\n").unwrap();
        let refusal = check(&settings, Files::default(), &variables).unwrap_err().to_string();
        assert!(refusal.contains("ignores KAFKA_LOG_RETENTION_MS"), "{refusal}");

        let (of_others, all) = read(&format!("KAFKA_LOG_DIRS={} KAFKA_LOG_RETENTION_MS=5", folder.path().display()));
        assert!(check(&of_others, Files::default(), &all).is_ok(), "Bitnami has not written this folder");

        // An empty home is left of a swap that has not got far.
        let home = folder.path().join(kafka_folder::HOME);
        std::fs::create_dir(&home).unwrap();
        assert!(check(&settings, Files::default(), &variables).is_err());

        std::fs::create_dir(home.join("quorum")).unwrap();
        assert!(check(&settings, Files::default(), &variables).is_ok());
    }
}
