//! Settings from file, environment and command line, as text. A later source overrides an earlier one.

use super::broker::broker_key;
use super::container::{ContainerImage, DeclaredTopic, DeclaredUser, is_known};
use super::providers::Providers;
use super::{ConfigError, properties};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

/// Where a setting came from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Origin {
    /// Set by Ottla, because nobody else did (the data folder).
    Ottla,
    File(String),
    /// The variable's name.
    Environment(String),
    Override,
    /// From the configuration file of the image.
    ContainerImage(ContainerImage),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Ottla => f.write_str("set by Ottla"),
            Origin::File(path) => write!(f, "in {path}"),
            Origin::Environment(variable) => write!(f, "from the environment variable {variable}"),
            Origin::Override => f.write_str("given with --override"),
            Origin::ContainerImage(image) => write!(f, "by the rules of the {} image", image.name()),
        }
    }
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Settings {
    entries: BTreeMap<String, (String, Origin)>,
    pub(super) cluster_id: Option<String>,
    /// Ottla's folders in the log directories that Apache Kafka has used.
    pub(super) homes: Vec<PathBuf>,
    /// `zookeeper.connect` from the environment.
    pub(super) zookeeper_variable: Option<String>,
    /// The image that this container replaces.
    pub(super) container_image: Option<ContainerImage>,
    /// Topics to create at start.
    pub(super) declared_topics: Vec<DeclaredTopic>,
    pub(super) declared_users: Vec<DeclaredUser>,
    pub(super) jaas_file: Option<PathBuf>,
    pub(super) krb5_conf: Option<String>,
    /// Those of all `java_options::VARIABLES`.
    pub(super) java_options: String,
    /// Notices, mostly about variables and files that have no effect.
    pub(super) ignored: Vec<String>,
}

impl Settings {
    pub fn set(&mut self, name: impl Into<String>, value: impl Into<String>, origin: Origin) {
        self.entries.insert(name.into(), (value.into(), origin));
    }

    /// # Errors
    /// [`ConfigError::File`] if the file cannot be read, has an invalid escape, or is surely not for a broker.
    pub fn load_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        let shown = path.display().to_string();
        let wrong = |reason: String| ConfigError::File { path: shown.clone(), reason };
        let bytes = std::fs::read(path).map_err(|error| wrong(error.to_string()))?;
        let entries = properties::parse(&bytes).map_err(wrong)?;
        if !entries.is_empty() && !entries.iter().any(|(name, _)| is_known(name)) {
            return Err(wrong(not_for_a_broker(&entries)));
        }
        if entries.is_empty() {
            self.ignored.push(format!("{shown} sets no key"));
        }
        for (name, value) in entries {
            self.set(name, value, Origin::File(shown.clone()));
        }
        Ok(())
    }

    /// Sets one `key=value` from the command line.
    ///
    /// # Errors
    /// [`ConfigError::Override`] if there is no `=` or no key.
    pub fn apply_override(&mut self, given: &str) -> Result<(), ConfigError> {
        match given.split_once('=') {
            Some((name, value)) if !name.trim().is_empty() => {
                self.set(name.trim(), value.trim(), Origin::Override);
                Ok(())
            }
            _ => Err(ConfigError::Override { given: given.to_owned() }),
        }
    }

    /// Replaces each `${provider:path:key}` by what it stands for (`config.providers`).
    ///
    /// # Errors
    /// [`ConfigError::Relation`] if a provider is wrong, or does not have the value.
    pub fn resolve(&mut self) -> Result<(), ConfigError> {
        let providers = Providers::new(|name| self.get(name))?;
        for (name, (value, origin)) in &mut self.entries {
            if let Some(resolved) = providers.resolve(name, value)? {
                *value = resolved;
            } else if let Some(missing) = providers.missing(value) {
                self.ignored.push(format!(
                    "{name} ({origin}) has ${{{missing}:...}}, but config.providers has no {missing}: the text is taken as it is"
                ));
            }
        }
        Ok(())
    }

    pub fn set_cluster_id(&mut self, cluster_id: impl Into<String>) {
        self.cluster_id = Some(cluster_id.into());
    }

    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// The image that this container replaces.
    pub fn container_image(&self) -> Option<ContainerImage> {
        self.container_image
    }

    /// Topics to create at start.
    pub fn declared_topics(&self) -> &[DeclaredTopic] {
        &self.declared_topics
    }

    /// Users to create at the first start.
    pub fn declared_users(&self) -> &[DeclaredUser] {
        &self.declared_users
    }

    /// The file with logins that `KAFKA_OPTS` names for Java.
    pub fn jaas_file(&self) -> Option<&Path> {
        self.jaas_file.as_deref()
    }

    /// The options for Java in `KAFKA_OPTS` and its kin.
    pub fn java_options(&self) -> &str {
        &self.java_options
    }

    /// Kerberos' configuration that `KAFKA_OPTS` names for Java.
    pub fn krb5_conf(&self) -> Option<&str> {
        self.krb5_conf.as_deref()
    }

    /// The sources of all keys that a message names, as ` (name source, ...)`. Empty if none of them was set.
    pub(super) fn sources_of(&self, sentence: &str) -> String {
        let is_of_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        let words: Vec<&str> = sentence.split(|c| !is_of_name(c)).map(|word| word.trim_end_matches('.')).collect();
        let named = self.entries.iter().filter(|(name, _)| words.contains(&name.as_str()));
        let source = |(name, (value, origin)): (&String, &(String, Origin))| match surplus(value) {
            Some(surplus) => format!("{name} {origin}, where {surplus}"),
            None => format!("{name} {origin}"),
        };
        let sources: Vec<String> = named.map(source).collect();
        if sources.is_empty() { String::new() } else { format!(" ({})", sources.join(", ")) }
    }

    /// Notices for the start: ignored variables, and texts that probably contain more than their value.
    pub(super) fn notices(&self) -> impl Iterator<Item = String> {
        let texts = self.entries.iter().filter(|(name, _)| broker_key(name).is_some_and(|key| !key.is_sensitive()));
        let surplus =
            texts.filter_map(|(name, (value, origin))| Some(format!("{name} ({origin}): {}", surplus(value)?)));
        self.ignored.iter().cloned().chain(surplus)
    }

    /// A notice for the start.
    pub fn add_notice(&mut self, notice: String) {
        self.ignored.push(notice);
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn contains(&self, name: &str) -> bool {
        self.entries.contains_key(name)
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.entries.get(name).map(|(value, _)| value.as_str())
    }

    pub fn origin(&self, name: &str) -> Option<Origin> {
        self.entries.get(name).map(|(_, origin)| origin.clone())
    }

    /// Names and values, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.entries.iter().map(|(name, (value, _))| (name.as_str(), value.as_str()))
    }

    /// Names, values and origins, sorted by name.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &str, Origin)> {
        self.entries.iter().map(|(name, (value, origin))| (name.as_str(), value.as_str(), origin.clone()))
    }
}

/// What a value contains by mistake. Properties files have no quotes, and no comments behind a value. Env files and YAML
/// lists do not remove quotes either.
fn surplus(value: &str) -> Option<&'static str> {
    let value = value.trim();
    let is_quoted = |quote: &char| value.len() > 1 && value.starts_with(*quote) && value.ends_with(*quote);
    if ['"', '\''].iter().any(is_quoted) {
        return Some("the quotes are part of the value: remove them");
    }
    let has_comment = [" #", "\t#"].iter().any(|start| value.contains(start));
    has_comment.then_some("the text behind # is part of the value: a comment needs a line of its own")
}

/// Why a properties file is refused that has no key of a broker.
fn not_for_a_broker(entries: &[(String, String)]) -> String {
    const SHOWN: usize = 3;
    let names: Vec<&str> = entries.iter().map(|(name, _)| name.as_str()).take(SHOWN).collect();
    let more = if entries.len() > SHOWN { ", ..." } else { "" };
    let advice = match entries.iter().any(|(name, _)| name == "clientPort") {
        true => "This is ZooKeeper's configuration, which Ottla does not need",
        false => "`ottla config-docs` prints the keys that it can have",
    };
    format!(
        "none of its keys is for a broker: {}{more}. {advice}. Use the server.properties of your broker",
        names.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_sources_are_stronger() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("server.properties");
        std::fs::write(&path, "num.partitions=2\nnode.id=7\nnum.partitions=3\n").unwrap();
        let mut settings = Settings::default();
        settings.load_file(&path).unwrap();
        assert_eq!(settings.get("num.partitions"), Some("3"), "the last line of a file wins");
        let environment = [("KAFKA_NUM_PARTITIONS", "4"), ("CLUSTER_ID", " abc "), ("PATH", "/bin")];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
        settings.load_environment(environment).unwrap();
        assert_eq!(settings.get("num.partitions"), Some("4"));
        settings.apply_override("num.partitions=5").unwrap();
        assert_eq!(settings.get("num.partitions"), Some("5"));
        assert_eq!(settings.origin("num.partitions"), Some(Origin::Override));
        assert_eq!(settings.get("node.id"), Some("7"));
        assert_eq!(settings.cluster_id(), Some("abc"));
        for wrong in ["num.partitions", "=5", " = "] {
            assert!(settings.apply_override(wrong).is_err(), "{wrong}");
        }
        assert!(matches!(settings.load_file(&folder.path().join("none")), Err(ConfigError::File { .. })));
    }

    /// The settings of a file with these bytes.
    fn loaded(bytes: &[u8]) -> Result<Settings, String> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        std::io::Write::write_all(&mut file, bytes).unwrap();
        let mut settings = Settings::default();
        settings.load_file(file.path()).map_err(|error| error.to_string())?;
        Ok(settings)
    }

    #[test]
    fn a_file_for_something_else_is_refused() {
        let error = loaded(b"dataDir=/tmp/zookeeper\nclientPort=2181\nmaxClientCnxns=0\nadmin.enableServer=false\n")
            .unwrap_err();
        assert!(error.contains("ZooKeeper") && error.contains(": dataDir, clientPort, maxClientCnxns, ..."), "{error}");
        let error = loaded(b"bootstrap.servers=localhost:9092\ngroup.id=readers\n").unwrap_err();
        assert!(error.contains("ottla config-docs") && error.contains("server.properties"), "{error}");
        for fine in ["", "# num.partitions=2\n", "own.key=1\nnode.id=2\n", "listener.name.a.ssl.protocol=x\n"] {
            assert!(loaded(fine.as_bytes()).is_ok(), "{fine}");
        }
        assert_eq!(loaded(&crate::config::text::as_utf16("node.id=7\r\n")).unwrap().get("node.id"), Some("7"));
    }

    #[test]
    fn quotes_and_comments_behind_a_value_are_named() {
        let settings =
            loaded(b"node.id=1  # the id\nlog.dirs='/data'\nssl.key.password=a #b\nbroker.rack=a#b\n").unwrap();
        let hint = settings.sources_of("Invalid value for configuration node.id");
        assert!(
            hint.ends_with("where the text behind # is part of the value: a comment needs a line of its own)"),
            "{hint}"
        );
        let notices: Vec<String> = settings.notices().collect();
        assert_eq!(notices.len(), 2, "{notices:?}");
        assert!(
            notices[0].starts_with("log.dirs (in ")
                && notices[0].ends_with("the quotes are part of the value: remove them")
        );
        assert!(notices[1].starts_with("node.id "), "{notices:?}");
    }
}
