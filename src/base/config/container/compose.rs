//! `ottla compose`: makes the override file that gives the right services of a compose file Ottla's image.
//!
//! It reads what `docker compose config` prints, where variables, anchors and `extends` are resolved.

use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;

use super::{ContainerImage, RULES, is_gone, is_known, property_of_variable};

#[derive(Deserialize)]
struct Project {
    version: Option<Value>,
    services: BTreeMap<String, Service>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Service {
    image: String,
    build: Option<Value>,
    pull_policy: Option<String>,
    entrypoint: Value,
    command: Value,
    environment: Value,
    healthcheck: Value,
    depends_on: Value,
    volumes: Value,
    user: Value,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Kafka(ContainerImage),
    /// Its command or its variables tell the image what to do.
    OtherKafka,
    Redpanda,
    Registry,
}

const IMAGES: &[(&str, Kind)] = &[
    ("apache/kafka", Kind::Kafka(ContainerImage::Apache)),
    ("apache/kafka-native", Kind::Kafka(ContainerImage::Apache)),
    ("cp-kafka", Kind::Kafka(ContainerImage::Confluent)),
    ("cp-server", Kind::Kafka(ContainerImage::Confluent)),
    ("cp-enterprise-kafka", Kind::Kafka(ContainerImage::Confluent)),
    ("bitnami/kafka", Kind::Kafka(ContainerImage::Bitnami)),
    ("bitnamilegacy/kafka", Kind::Kafka(ContainerImage::Bitnami)),
    ("wurstmeister/kafka", Kind::Kafka(ContainerImage::Wurstmeister)),
    ("confluent-local", Kind::OtherKafka),
    ("strimzi/kafka", Kind::OtherKafka),
    ("ubuntu/kafka", Kind::OtherKafka),
    ("redpanda", Kind::Redpanda),
    ("cp-schema-registry", Kind::Registry),
];

/// Programs of these images that Ottla's does not have.
const LACKING: &[&str] =
    &["connect-distributed", "connect-standalone", "mirror-maker", "zookeeper-shell", "keytool", "java "];

const WAY_BACK: &str = "To go back, run `ottla adopt --back` on each broker's volume before you delete this override. Otherwise Kafka lacks the records written under Ottla. To get them later, stop Kafka, run `ottla adopt --keep ottla` on each volume, and start Ottla again (docs/containers.md)";

pub struct Override {
    pub yaml: String,
    /// What will differ, one sentence each.
    pub notes: Vec<String>,
}

/// # Errors
/// A sentence, if the text is no compose file, or if it has nothing to replace.
pub fn override_for(text: &str, image: &str) -> Result<Override, String> {
    // The parser's further lines would quote the file, which may have passwords.
    let project: Project = serde_saphyr::from_str(text).map_err(|error| {
        let what = error.to_string();
        format!("expected the output of `docker compose config`: {}", what.lines().next().unwrap_or_default())
    })?;

    let mut services = String::new();
    let mut notes = Vec::new();
    for (name, service) in &project.services {
        let said = match service.kind() {
            Ok(kind) => {
                services.push_str(&service.replaced(name, kind, image));
                service.differences(kind, &project)
            }
            Err(reason) => Vec::from_iter(reason.map(|reason| format!("keeps its image, because {reason}"))),
        };
        notes.extend(said.into_iter().map(|sentence| format!("{name}: {sentence}")));
    }
    if services.is_empty() {
        notes.insert(0, "no service has an image that Ottla replaces".to_owned());
        return Err(notes.join("\n"));
    }

    if project.services.values().any(|service| matches!(service.kind(), Ok(Kind::Kafka(_) | Kind::OtherKafka))) {
        notes.push(WAY_BACK.to_owned());
    }

    // The old docker-compose wants the same version in both files.
    let version = project.version.as_ref().map(|version| format!("version: {version}\n")).unwrap_or_default();
    Ok(Override { yaml: format!("# Written by `ottla compose`.\n{version}services:\n{services}"), notes })
}

/// The path in the container, if the volume is a bind mount.
fn bind_target(volume: &Value) -> Option<&str> {
    match volume.as_str() {
        Some(short) => short.strip_prefix('/')?.split(':').nth(1),
        None => volume["target"].as_str().filter(|_| volume["type"] == "bind"),
    }
}

impl Service {
    fn variables(&self) -> Vec<&str> {
        match &self.environment {
            Value::Object(map) => map.keys().map(String::as_str).collect(),
            Value::Array(lines) => lines.iter().filter_map(|line| line.as_str()?.split('=').next()).collect(),
            _ => Vec::new(),
        }
    }

    fn has(&self, part: &str) -> bool {
        self.variables().iter().any(|name| name.contains(part))
    }

    fn runs(&self, part: &str) -> bool {
        format!("{} {}", self.entrypoint, self.command).contains(part)
    }

    fn has_own_schemas_topic(&self) -> bool {
        self.environment["SCHEMA_REGISTRY_KAFKASTORE_TOPIC"].as_str().is_some_and(|topic| topic != "_schemas")
    }

    fn is_broker(&self) -> bool {
        let has_no_command = self.command.is_null() && self.entrypoint.is_null();
        let starts = [
            "kafka-server-start",
            "/docker/run",
            "/run.sh",
            "start-kafka",
            "kafka-addr",
            "redpanda start",
            "\"start\"",
        ];
        has_no_command || self.has("_LISTENERS") || starts.iter().any(|start| self.runs(start))
    }

    /// The error says why the service stays, if people could expect otherwise.
    fn kind(&self) -> Result<Kind, Option<String>> {
        let path = format!("/{}", self.image.split('@').next().unwrap_or_default());
        let path = path.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(path.as_str(), |(path, _)| path);
        let kind = IMAGES.iter().find(|(name, _)| path.ends_with(&format!("/{name}"))).map(|(_, kind)| *kind);
        let lacking = LACKING.iter().find(|program| self.runs(program)).filter(|_| !self.is_broker());
        let is_zookeeper = path.ends_with("zookeeper") || (self.runs("zookeeper-server-start") && !self.is_broker());

        let reason = match (kind.filter(|_| self.build.is_none()), lacking) {
            _ if is_zookeeper => "Ottla reads Kafka's metadata there, and Kafka needs it if you go back".to_owned(),
            (Some(_), Some(program)) => format!("Ottla's has no {}", program.trim()),
            (Some(Kind::Redpanda), None) if !self.is_broker() => "it is a client".to_owned(),
            (Some(Kind::Registry), None) if self.has_own_schemas_topic() => "its topic is not _schemas".to_owned(),
            (Some(kind), None) => return Ok(kind),
            (None, _) if !self.has("ADVERTISED_LISTENERS") && !self.has("KAFKA_ADVERTISED_HOST") => return Err(None),
            (None, _) if self.build.is_some() => "it is built here: change FROM in its Dockerfile".to_owned(),
            (None, _) => format!("Ottla does not know the rules of {}", self.image),
        };
        Err(Some(reason))
    }

    /// Whether its image has run as root with its data in a bind mount, which Docker creates for root.
    fn needs_root(&self, kind: Kind) -> bool {
        let is_before_6 = [":3.", ":4.", ":5."].iter().any(|tag| self.image.contains(tag));
        let was_root = kind == Kind::Kafka(ContainerImage::Wurstmeister)
            || (kind == Kind::Kafka(ContainerImage::Confluent) && is_before_6);

        let usual = if kind == Kind::Kafka(ContainerImage::Wurstmeister) { "/kafka" } else { "/var/lib/kafka/data" };
        let log_dirs = self.environment["KAFKA_LOG_DIRS"].as_str().unwrap_or(usual);
        let has_data = |target: &str| log_dirs.split(',').any(|folder| Path::new(folder.trim()).starts_with(target));
        let mut targets = self.volumes.as_array().into_iter().flatten().filter_map(bind_target);
        was_root && self.user.is_null() && targets.any(has_data)
    }

    fn replaced(&self, name: &str, kind: Kind, image: &str) -> String {
        let mut text = format!("  {}:\n    image: {}\n", json!(name), json!(image));
        if self.pull_policy.is_some() {
            text.push_str("    pull_policy: missing\n");
        }
        if self.needs_root(kind) {
            text.push_str("    user: \"0\"\n");
        }
        if let Kind::Kafka(rules) = kind {
            text.push_str(&format!("    environment:\n      {RULES}: {}\n", rules.name()));
        }
        text
    }

    fn differences(&self, kind: Kind, project: &Project) -> Vec<String> {
        let mut notes = vec![format!("Ottla replaces {}", self.image)];
        let is_broker = kind != Kind::Registry && self.is_broker();
        let waits_for_broker = project.services.iter().any(|(name, other)| {
            let condition = self.depends_on.get(name).and_then(|entry| entry.get("condition"));
            other.has("ADVERTISED_LISTENERS") && condition.is_some_and(|condition| condition == "service_healthy")
        });
        let checked = self.healthcheck.to_string();
        let checks_lacking = checked.contains(":9644") || LACKING.iter().any(|program| checked.contains(program));

        let differences = [
            (kind == Kind::Registry, "it passes requests on to the brokers, which have the schemas"),
            (kind == Kind::Redpanda, "Redpanda's records are not taken over. There is no Admin API and no HTTP proxy"),
            (is_broker && self.volumes.is_null(), "it has no volume, so its records may end with its container"),
            (is_broker && self.has("JMX"), "there is no JMX. Prometheus finds the metrics on port 9404"),
            (
                is_broker && waits_for_broker,
                "it waits for a healthy broker. At a restart, that one only lists brokers and topics until a majority runs",
            ),
            (self.needs_root(kind), "it still runs as root, for its bind mount"),
            (checks_lacking, "its health check needs something that Ottla's image does not have"),
        ];
        notes.extend(differences.into_iter().filter(|(applies, _)| *applies).map(|(_, sentence)| sentence.to_owned()));

        if let (Kind::Kafka(rules), true) = (kind, is_broker) {
            let is_ignored = |variable: &&str| {
                let names_file = ["_FILE", "_FILENAME", "_CREDENTIALS"].iter().any(|end| variable.ends_with(end));
                !names_file
                    && property_of_variable(rules, variable).is_some_and(|key| !is_known(&key) && !is_gone(&key))
            };
            let ignored: Vec<&str> = self.variables().into_iter().filter(is_ignored).collect();
            if !ignored.is_empty() {
                notes.push(format!("these variables have no effect: {}", ignored.join(", ")));
            }
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_services_that_ottla_can_serve_are_replaced() {
        let text = "services:
  broker: {image: 'mirror:5000/bitnami/kafka:3@sha256:00', environment: {KAFKA_CFG_NO_SUCH: 1, EMPTY: null}}
  connect: {image: apache/kafka, command: [connect-distributed.sh]}
  own: {build: ., environment: [KAFKA_ADVERTISED_LISTENERS=a]}
  registry: {image: confluentinc/cp-schema-registry}
  ui: {image: confluentinc/cp-kafka-rest}
  zk: {image: quay.io/strimzi/kafka, command: bin/zookeeper-server-start.sh}
";
        let made = override_for(text, "ottla").unwrap();
        let broker = json!({"image": "ottla", "environment": {"OTTLA_IMAGE": "bitnami"}});
        let wanted = json!({"services": {"broker": broker, "registry": {"image": "ottla"}}});
        assert_eq!(serde_saphyr::from_str::<Value>(&made.yaml).unwrap(), wanted);

        let notes = made.notes.join("\n");
        for part in ["no effect: KAFKA_CFG_NO_SUCH", "connect: keeps", "own: keeps", "zk: keeps", "--keep ottla"] {
            assert!(notes.contains(part), "{notes}");
        }
        assert!(override_for("", "ottla").is_err() && override_for("services: {}", "ottla").is_err());
    }

    #[test]
    fn a_broker_stays_root_only_for_a_bind_mount() {
        for (tag, volume, stays) in [
            ("5.1.0", "/d:/var/lib/kafka/data:rw", true),
            ("5.1.0", "/d:/certs:rw", false),
            ("7.5.0", "/d:/var/lib/kafka/data:rw", false),
            ("5.1.0", "d:/var/lib/kafka/data:rw", false),
        ] {
            let file = format!("services: {{kafka: {{image: 'confluentinc/cp-kafka:{tag}', volumes: ['{volume}']}}}}");
            assert_eq!(override_for(&file, "ottla").unwrap().yaml.contains("user:"), stays, "{file}");
        }
    }

    #[test]
    fn a_registry_with_another_topic_keeps_its_image() {
        let file = "services: {r: {image: cp-schema-registry, environment: {SCHEMA_REGISTRY_KAFKASTORE_TOPIC: own}}}";
        assert!(override_for(file, "ottla").is_err_and(|why| why.contains("its topic is not _schemas")));
    }
}
