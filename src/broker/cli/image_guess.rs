//! Finds out which image a container was meant for: by its mounted files, its volumes, and its variables.
//!
//! Compose files carry variables that are left from other images. So a variable decides only if the broker needs it, or
//! if nothing speaks against it.

use std::collections::BTreeMap;
use std::path::Path;

use super::mounts::Mounts;
use crate::config::ConfigError;
use crate::config::container::ContainerImage::{self, Apache, Bitnami, Confluent, Wurstmeister};
use crate::config::container::{RULES, is_for_logins};
use crate::config::java_options;

type Environment = BTreeMap<String, String>;

const APACHES_FILE: &str = "/mnt/shared/config/server.properties";
/// The images of Apache and wurstmeister read it.
const SHARED_FILE: &str = "/opt/kafka/config/server.properties";

const OWN_FILES: [(&str, ContainerImage); 7] = [
    ("/bitnami/kafka/config/server.properties", Bitnami),
    ("/opt/bitnami/kafka/config/server.properties", Bitnami),
    ("/opt/bitnami/kafka/conf/server.properties", Bitnami),
    ("/bitnami/kafka/config/kafka_jaas.conf", Bitnami),
    ("/opt/bitnami/kafka/config/kafka_jaas.conf", Bitnami),
    ("/opt/bitnami/kafka/conf/kafka_jaas.conf", Bitnami),
    (APACHES_FILE, Apache),
];

/// Whose rules apply, and why. `is_users` tells whether the user has put a file at a path.
pub(super) fn guess(
    environment: &Environment,
    mounts: &Mounts,
    is_users: impl Fn(&str) -> bool,
) -> Result<(ContainerImage, Option<String>), ConfigError> {
    let (hinted, hint) = ContainerImage::decide(environment)?;
    let by_hint = (hinted, hint.map(|variable| format!("{variable} is set")));
    if hint == Some(RULES) || is_needed(hinted, environment) {
        return Ok(by_hint);
    }

    let has_zookeeper = environment.contains_key("KAFKA_ZOOKEEPER_CONNECT");
    let shared_place = (SHARED_FILE, if has_zookeeper { Wurstmeister } else { Apache });
    if let Some((path, image)) = OWN_FILES.into_iter().chain([shared_place]).find(|(path, _)| is_users(path)) {
        return Ok((image, Some(format!("{path} exists"))));
    }

    let usual = if has_zookeeper || hinted == Confluent { Confluent } else { Apache };
    let places = [("/var/lib/kafka/data", usual), ("/bitnami/kafka/data", Bitnami), ("/kafka", Wurstmeister)];
    let kept = places.into_iter().filter(|(path, image)| mounts.keeps(path) && could_start(*image, environment));
    if let Some((path, image)) = kept.min_by_key(|(_, image)| *image != hinted) {
        return Ok((image, Some(format!("{path} is in a volume"))));
    }

    Ok(if could_start(hinted, environment) { by_hint } else { (usual, None) })
}

/// A file of the user that other images read, and Bitnami's rules do not.
pub(super) fn file_for_other_image(is_users: impl Fn(&str) -> bool) -> Option<&'static Path> {
    [APACHES_FILE, SHARED_FILE].into_iter().find(|path| is_users(path)).map(Path::new)
}

/// Whether other rules would drop a setting.
fn is_needed(image: ContainerImage, environment: &Environment) -> bool {
    let has = |name: &str| environment.contains_key(name);
    match image {
        Bitnami => {
            let lacks_twin = |name: &String| {
                let twin = name.strip_prefix("KAFKA_CFG_").map(|key| format!("KAFKA_{key}"));
                twin.is_some_and(|twin| !has(&twin))
            };
            let is_of_security =
                |name: &String| is_for_logins(name) && !java_options::VARIABLES.contains(&name.as_str());
            // Its rules ask TLS clients for certificates.
            let keeps_tls_closed = has_listener_with("SSL", environment);
            let has_own_key = ["KAFKA_LOGS_DIRS", "KAFKA_NODE_ID_COMMAND", "BROKER_ID_COMMAND"].into_iter().any(has);
            keeps_tls_closed || has_own_key || environment.keys().any(|name| lacks_twin(name) || is_of_security(name))
        }
        Wurstmeister => {
            let runs_commands = environment.keys().any(|name| name.ends_with("_COMMAND")) || has("CUSTOM_INIT_SCRIPT");
            let has_address = has("KAFKA_ADVERTISED_HOST_NAME") || has("KAFKA_ADVERTISED_PORT") || has("KAFKA_PORT");
            runs_commands || (has_address && !has("KAFKA_ADVERTISED_LISTENERS"))
        }
        Apache | Confluent => false,
    }
}

fn has_listener_with(protocol: &str, environment: &Environment) -> bool {
    environment.iter().any(|(name, value)| name.contains("LISTENER") && value.contains(protocol))
}

/// False if the real image would refuse these variables.
fn could_start(image: ContainerImage, environment: &Environment) -> bool {
    let has = |name: &str| environment.contains_key(name);
    match image {
        Wurstmeister => {
            has("KAFKA_ZOOKEEPER_CONNECT") && (has("KAFKA_LISTENERS") || !has("KAFKA_ADVERTISED_LISTENERS"))
        }
        Bitnami => ContainerImage::decide(environment).is_ok_and(|(hinted, _)| hinted == Bitnami),
        Apache | Confluent => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_weigh_more_than_leftover_variables() {
        for (more, mounted, wanted) in [
            ("KAFKA_CREATE_TOPICS KAFKA_LISTENERS", "/var/lib/kafka/data", Confluent),
            ("ALLOW_PLAINTEXT_LISTENER", "/var/lib/kafka/data", Confluent),
            ("KAFKA_CFG_ZOOKEEPER_CONNECT", "/var/lib/kafka/data", Confluent),
            ("KAFKA_ADVERTISED_HOST_NAME", "/other", Confluent),
            ("KAFKA_LISTENERS", "/kafka", Wurstmeister),
            ("KAFKA_LISTENERS", "/opt/kafka/config/server.properties", Wurstmeister),
            ("", "/opt/bitnami/kafka/config/server.properties", Bitnami),
            ("HOSTNAME_COMMAND", "/var/lib/kafka/data", Wurstmeister),
            ("KAFKA_CFG_AUTHORIZER_CLASS_NAME", "/var/lib/kafka/data", Bitnami),
        ] {
            let names = more.split(' ').chain(["KAFKA_ZOOKEEPER_CONNECT", "KAFKA_ADVERTISED_LISTENERS"]);
            let environment = names.map(|name| (name.to_owned(), "x".to_owned())).collect();
            let (image, _) = guess(&environment, &Mounts::with(&[mounted]), |path| path == mounted).unwrap();
            assert_eq!(image, wanted, "{more} with {mounted}");
        }
    }
}
