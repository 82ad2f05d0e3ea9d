//! `config.providers`: values that are in a file or in the environment, written as `${provider:path:key}`.
//!
//! Only values that are set before the start are resolved. Somebody who may alter configurations must not read files by
//! it.

use super::{ConfigError, properties, text};
use regex::Regex;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path, PathBuf};

const KEY: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// The names that people give to Kafka's providers.
const USUAL_NAMES: &[&str] = &["dir", "directory", "env", "file"];

#[derive(Default)]
pub struct Providers(BTreeMap<String, Provider>);

enum Provider {
    /// `${file:/path/secrets.properties:key}`
    File(AllowedPaths),
    /// `${dir:/path:file}`
    Directory(AllowedPaths),
    /// `${env:NAME}`
    Environment { allowed: Option<Regex> },
}

/// One `${provider:path:key}`. Without a second colon there is no path.
struct Variable<'a> {
    provider: &'a str,
    path: &'a str,
    key: &'a str,
}

impl Providers {
    /// `get` returns settings as they were written.
    ///
    /// # Errors
    /// [`ConfigError::Relation`] if a provider is not one of Kafka's, or has a wrong parameter.
    pub fn new<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Result<Self, ConfigError> {
        let names = get(KEY).unwrap_or_default().split(',').map(str::trim).filter(|name| !name.is_empty());
        let provider = |name: &str| Ok((name.to_owned(), Provider::new(name, &get)?));
        names.map(provider).collect::<Result<_, ConfigError>>().map(Self)
    }

    /// Replaces the variables in a value. `None` if there are none.
    ///
    /// # Errors
    /// [`ConfigError::Relation`] if a provider does not have the value. Kafka keeps the variable's text then, which could
    /// become a password that anybody can guess.
    pub fn resolve(&self, name: &str, value: &str) -> Result<Option<String>, ConfigError> {
        if name.starts_with(KEY) {
            return Ok(None);
        }
        let mut resolved = String::new();
        let mut copied = 0;
        for (start, end, variable) in variables(value) {
            let Some(provider) = self.0.get(variable.provider) else { continue };
            let found = provider.get(&variable).map_err(|problem| {
                ConfigError::Relation(format!("{name} has {}, but {problem}", &value[start..end]))
            })?;
            resolved.push_str(&value[copied..start]);
            resolved.push_str(&found);
            copied = end;
        }
        if copied == 0 {
            return Ok(None);
        }
        resolved.push_str(&value[copied..]);
        Ok(Some(resolved))
    }

    /// The first provider that a value surely means, although there is none of that name.
    pub fn missing<'a>(&self, value: &'a str) -> Option<&'a str> {
        let is_missing = |name: &&str| USUAL_NAMES.contains(name) && !self.0.contains_key(*name);
        variables(value).map(|(_, _, variable)| variable.provider).find(is_missing)
    }
}

/// The variables in a text, and where they begin and end.
fn variables(text: &str) -> impl Iterator<Item = (usize, usize, Variable<'_>)> {
    let mut from = 0;
    std::iter::from_fn(move || {
        loop {
            let start = from + text[from..].find("${")?;
            let end = start + text[start..].find('}')?;
            let Some((provider, rest)) = text[start + 2..end].split_once(':') else {
                from = start + 2;
                continue;
            };
            from = end + 1;
            let (path, key) = rest.split_once(':').unwrap_or(("", rest));
            return Some((start, from, Variable { provider, path, key }));
        }
    })
}

impl Provider {
    fn new<'a>(name: &str, get: &impl Fn(&str) -> Option<&'a str>) -> Result<Self, ConfigError> {
        let class_key = format!("{KEY}.{name}.class");
        let parameter = |parameter: &str| {
            let key = format!("{KEY}.{name}.param.{parameter}");
            get(&key).map(|value| (key, value))
        };
        let class = get(&class_key).map(str::trim);
        match class.and_then(|class| class.strip_prefix(PACKAGE)) {
            Some("FileConfigProvider") => Ok(Self::File(AllowedPaths::new(parameter("allowed.paths"))?)),
            Some("DirectoryConfigProvider") => Ok(Self::Directory(AllowedPaths::new(parameter("allowed.paths"))?)),
            Some("EnvVarConfigProvider") => {
                let compile = |(key, pattern): (String, &str)| {
                    Regex::new(&format!(r"\A(?:{pattern})\z"))
                        .map_err(|_| ConfigError::Relation(format!("{key} is no regular expression: {pattern}")))
                };
                Ok(Self::Environment { allowed: parameter("allowlist.pattern").map(compile).transpose()? })
            }
            _ => {
                let given =
                    class.map_or("is missing".to_owned(), |class| format!("is {class}, which Ottla cannot run"));
                Err(ConfigError::Relation(format!(
                    "{class_key} {given}: use FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider of {}",
                    PACKAGE.trim_end_matches('.')
                )))
            }
        }
    }

    /// An error continues a sentence. It never has the content of a file.
    fn get(&self, variable: &Variable<'_>) -> Result<String, String> {
        let Variable { path, key, .. } = variable;
        match self {
            Self::File(allowed) => {
                let path = allowed.check(path)?;
                let unreadable = |error: String| format!("{} cannot be read: {error}", path.display());
                let bytes = fs::read(&path).map_err(|error| unreadable(error.to_string()))?;
                let entries = properties::parse(&bytes).map_err(unreadable)?;
                let found = entries.into_iter().rev().find(|(name, _)| name == key);
                found.map(|(_, value)| value).ok_or_else(|| format!("{} has no key {key}", path.display()))
            }
            Self::Directory(allowed) => {
                let folder = allowed.check(path)?;
                let is_name = Path::new(key).components().eq([Component::Normal(key.as_ref())]);
                if !is_name {
                    return Err(format!("{key:?} is not the name of a file"));
                }
                let file = folder.join(key);
                let unreadable = |error: String| format!("{} cannot be read: {error}", file.display());
                text::decode(&fs::read(&file).map_err(|error| unreadable(error.to_string()))?).map_err(unreadable)
            }
            Self::Environment { .. } if !path.is_empty() => {
                Err("environment variables have no path: write ${provider:NAME}".into())
            }
            Self::Environment { allowed } if allowed.as_ref().is_some_and(|allowed| !allowed.is_match(key)) => {
                Err(format!("allowlist.pattern does not allow the environment variable {key}"))
            }
            Self::Environment { .. } => {
                std::env::var(key).map_err(|_| format!("there is no environment variable {key}"))
            }
        }
    }
}

/// `allowed.paths`: the folders and files that a provider may read. `None`: all.
struct AllowedPaths(Option<Vec<PathBuf>>);

impl AllowedPaths {
    fn new(parameter: Option<(String, &str)>) -> Result<Self, ConfigError> {
        let Some((key, text)) = parameter.filter(|(_, text)| !text.is_empty()) else { return Ok(Self(None)) };
        let path = |text: &str| {
            let path = normal(Path::new(text));
            match path.is_absolute() && path.exists() {
                true => Ok(path),
                false => Err(ConfigError::Relation(format!("{key} has {text}: it must be an existing absolute path"))),
            }
        };
        text.split(',').map(path).collect::<Result<_, _>>().map(|paths| Self(Some(paths)))
    }

    fn check(&self, path: &str) -> Result<PathBuf, String> {
        if path.is_empty() {
            return Err("it has no path: write ${provider:path:key}".into());
        }
        let Some(allowed) = &self.0 else { return Ok(path.into()) };
        let path = normal(Path::new(path));
        match allowed.iter().any(|allowed| path.starts_with(allowed)) {
            true => Ok(path),
            false => Err(format!("allowed.paths does not allow {}", path.display())),
        }
    }
}

/// Without `.` and `..`, like Java's `Path.normalize`.
fn normal(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir if normal.parent().is_some() => {
                normal.pop();
            }
            other => normal.push(other),
        }
    }
    normal
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{BrokerConfig, Origin, Settings};

    fn configured(pairs: &[(&str, &str)]) -> Result<BrokerConfig, String> {
        let mut settings = Settings::default();
        let providers = [
            ("config.providers", "file,dir, env"),
            ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
            ("config.providers.dir.class", "org.apache.kafka.common.config.provider.DirectoryConfigProvider"),
            ("config.providers.env.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider"),
        ];
        for (name, value) in providers.iter().chain(pairs) {
            settings.set(*name, *value, Origin::Override);
        }
        BrokerConfig::new(settings).map_err(|error| error.to_string())
    }

    fn folder() -> (tempfile::TempDir, String) {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("a.properties"), "rack = r\\u0031\nother=x\nwith\\:colon=y\n").unwrap();
        fs::write(folder.path().join("rack"), "r2\n").unwrap();
        let path = folder.path().to_str().unwrap().to_owned();
        (folder, path)
    }

    #[test]
    fn values_come_from_files_folders_and_the_environment() {
        let (_folder, path) = folder();
        let home = std::env::var("PATH").unwrap();
        for (text, expected) in [
            (format!("${{file:{path}/a.properties:rack}}"), "r1".to_owned()),
            (format!("a ${{file:{path}/a.properties:rack}}-${{file:{path}/a.properties:other}} b"), "a r1-x b".into()),
            (format!("${{file:{path}/a.properties:with:colon}}"), "y".into()),
            (format!("${{dir:{path}:rack}}"), "r2".into()),
            ("${env:PATH}".into(), home),
            ("${other:x} $ {env:PATH} ${env} ${".into(), "${other:x} $ {env:PATH} ${env} ${".into()),
        ] {
            let config = configured(&[("broker.rack", &text)]).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(config.rack.as_deref(), Some(expected.as_str()), "{text}");
            assert_eq!(config.static_settings().get("broker.rack").map(str::trim), Some(expected.as_str()));
        }
    }

    #[test]
    fn what_cannot_be_resolved_stops_the_start() {
        let (_folder, path) = folder();
        for (text, expected) in [
            (format!("${{file:{path}/a.properties:none}}"), format!("but {path}/a.properties has no key none")),
            (format!("${{file:{path}/none:rack}}"), format!("but {path}/none cannot be read: No such file")),
            ("${file:rack}".into(), "but it has no path".into()),
            (format!("${{dir:{path}:../rack}}"), "is not the name of a file".into()),
            ("${env:OTTLA_SURELY_NOT_SET}".into(), "there is no environment variable OTTLA_SURELY_NOT_SET".into()),
            ("${env:a:PATH}".into(), "environment variables have no path".into()),
        ] {
            let error = configured(&[("broker.rack", &text)]).err().unwrap_or_else(|| panic!("{text} was taken"));
            assert!(error.starts_with(&format!("broker.rack has {text}, but ")), "{error}");
            assert!(error.contains(&expected), "{error}");
        }
        let error = configured(&[("config.providers.env.class", "com.example.Vault")]).unwrap_err();
        assert!(error.contains("config.providers.env.class is com.example.Vault, which Ottla cannot run"), "{error}");
        let error = configured(&[("config.providers", "env,vault")]).unwrap_err();
        assert!(error.contains("config.providers.vault.class is missing"), "{error}");
    }

    #[test]
    fn parameters_limit_what_is_read() {
        let (_folder, path) = folder();
        let allowed = ("config.providers.file.param.allowed.paths", path.as_str());
        let rack = |text: &str| configured(&[allowed, ("broker.rack", text)]);
        assert!(rack(&format!("${{file:{path}/a.properties:rack}}")).is_ok());
        let error = rack(&format!("${{file:{path}/../etc/passwd:root}}")).unwrap_err();
        assert!(error.contains("allowed.paths does not allow /"), "{error}");
        let error = configured(&[("config.providers.dir.param.allowed.paths", "relative")]).unwrap_err();
        assert!(error.contains("relative: it must be an existing absolute path"), "{error}");
        let pattern = ("config.providers.env.param.allowlist.pattern", "PA|OTTLA_.*");
        let error = configured(&[pattern, ("broker.rack", "${env:PATH}")]).unwrap_err();
        assert!(error.contains("allowlist.pattern does not allow the environment variable PATH"), "{error}");
    }

    #[test]
    fn values_that_change_while_the_broker_runs_are_not_resolved() {
        let config = configured(&[]).unwrap();
        let dynamic = BTreeMap::from([("listener.name.a.ssl.key.password".to_owned(), "${env:PATH}".to_owned())]);
        let config = config.with_dynamic(&BTreeMap::new(), &dynamic).unwrap();
        assert_eq!(config.dynamic_broker(), &dynamic);
    }

    #[test]
    fn a_variable_without_its_provider_is_reported() {
        let mut settings = Settings::default();
        settings.set("broker.rack", "${env:PATH}", Origin::Override);
        let notices = BrokerConfig::new(settings).unwrap().notices();
        let expected = "broker.rack (given with --override) has ${env:...}, but config.providers has no env: the text is taken as it is";
        assert_eq!(notices, [expected]);
    }
}
