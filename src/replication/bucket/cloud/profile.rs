//! The profile in `~/.aws/credentials` and `~/.aws/config`, which the library does not read.

use futures_util::future::BoxFuture;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::clients::Variables;

/// Another program may renew short-lived keys in the file.
const READ_AGAIN: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Profile {
    pub name: String,
    /// The later one wins.
    files: Vec<PathBuf>,
}

impl Profile {
    pub fn of(variables: &Variables) -> Self {
        let file = |variable: &str, name: &str| {
            let usual = variables.get("HOME").map(|home| format!("{home}/.aws/{name}"));
            variables.get(variable).or(usual).map(PathBuf::from)
        };
        let files = [file("AWS_CONFIG_FILE", "config"), file("AWS_SHARED_CREDENTIALS_FILE", "credentials")];
        let name = variables.get("AWS_PROFILE").unwrap_or_else(|| "default".into());
        Self { name, files: files.into_iter().flatten().collect() }
    }

    pub fn values(&self) -> BTreeMap<String, String> {
        let mut values = BTreeMap::new();
        for text in self.files.iter().filter_map(|file| std::fs::read_to_string(file).ok()) {
            let mut is_inside = false;
            for line in text.lines().map(str::trim) {
                if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                    is_inside = section.strip_prefix("profile ").unwrap_or(section).trim() == self.name;
                } else if is_inside && let Some((key, value)) = line.split_once('=') {
                    values.insert(key.trim().to_ascii_lowercase(), value.trim().to_owned());
                }
            }
        }
        values.retain(|_, value: &mut String| !value.is_empty());
        values
    }

    fn keys(&self) -> Option<Arc<AwsCredential>> {
        let mut values = self.values();
        Some(Arc::new(AwsCredential {
            key_id: values.remove("aws_access_key_id")?,
            secret_key: values.remove("aws_secret_access_key")?,
            token: values.remove("aws_session_token"),
        }))
    }
}

#[derive(Debug)]
pub(super) struct ProfileKeys {
    profile: Profile,
    read: Mutex<(Instant, Arc<AwsCredential>)>,
}

impl ProfileKeys {
    /// `None` if the profile has no keys.
    pub fn new(profile: Profile) -> Option<Self> {
        Some(Self { read: Mutex::new((Instant::now(), profile.keys()?)), profile })
    }
}

impl CredentialProvider for ProfileKeys {
    type Credential = AwsCredential;

    fn get_credential<'a, 'call>(&'a self) -> BoxFuture<'call, object_store::Result<Arc<AwsCredential>>>
    where
        'a: 'call,
        Self: 'call,
    {
        let mut read = self.read.lock();
        if read.0.elapsed() > READ_AGAIN
            && let Some(keys) = self.profile.keys()
        {
            *read = (Instant::now(), keys);
        }
        Box::pin(std::future::ready(Ok(Arc::clone(&read.1))))
    }
}
