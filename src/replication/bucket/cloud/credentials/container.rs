//! `AWS_CONTAINER_CREDENTIALS_FULL_URI` without a token file. The library would take the machine's role instead.

use object_store::aws::AwsCredential;
use object_store::client::HttpClient;
use serde_json::Value;
use std::time::{Duration, SystemTime};

use super::{AnyError, Source, call, is_private, text, time};
use crate::bucket::cloud::clients::Variables;

const URL: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
/// With one of these, the library finds the right credentials itself.
const PREFERRED: [&str; 4] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];
/// The addresses of the agents of ECS and EKS.
const AGENTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "fd00:ec2::23"];
/// For keys that come without an expiry.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(900);

pub struct Container {
    url: String,
    token: Option<String>,
}

impl Container {
    pub(in crate::bucket::cloud) fn of(variables: &Variables) -> Result<Option<Self>, String> {
        let Some(url) = variables.get(URL).filter(|_| variables.first(&PREFERRED).is_none()) else { return Ok(None) };
        if !is_private(&url, &AGENTS) {
            return Err(format!("{URL} must use https://, or name this machine or the agent of ECS or EKS"));
        }
        Ok(Some(Self { url, token: variables.get("AWS_CONTAINER_AUTHORIZATION_TOKEN") }))
    }
}

impl Source for Container {
    type Credential = AwsCredential;

    async fn fetch(&self, http: &HttpClient) -> Result<(AwsCredential, SystemTime), AnyError> {
        let header = self.token.as_deref().map(|token| ("authorization", token));
        let answer: Value = call(http, "GET", &self.url, header.as_slice(), String::new()).await?.parse()?;

        let credential = AwsCredential {
            key_id: text(&answer, "AccessKeyId")?,
            secret_key: text(&answer, "SecretAccessKey")?,
            token: text(&answer, "Token").ok().filter(|token| !token.is_empty()),
        };
        Ok((credential, time(&answer, "Expiration").unwrap_or_else(|_| SystemTime::now() + DEFAULT_LIFETIME)))
    }
}
