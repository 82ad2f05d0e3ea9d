//! Google's workload identity federation: a file of the type `external_account` says where a token of another identity
//! provider is, and where to exchange it for one of Google (RFC 8693).

use object_store::client::HttpClient;
use object_store::gcp::GcpCredential;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};

use super::{AnyError, Source, call, is_private, text, time};
use crate::bucket::cloud::clients::Variables;

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
/// With one of these, the library reads no application default credentials.
const PREFERRED: [&str; 3] = ["GOOGLE_SERVICE_ACCOUNT", "GOOGLE_SERVICE_ACCOUNT_PATH", "GOOGLE_SERVICE_ACCOUNT_KEY"];
const LONGEST_LIFETIME_S: u64 = 3600;

pub struct ExternalAccount {
    audience: String,
    subject_token_type: String,
    token_url: String,
    impersonation_url: Option<String>,
    /// Only for a workforce pool.
    user_project: Option<String>,
    credential_source: Value,
}

impl ExternalAccount {
    /// `None` leaves it to the library, which also says what is wrong with a file that cannot be read.
    pub(in crate::bucket::cloud) fn of(variables: &Variables) -> Result<Option<Self>, String> {
        let usual =
            variables.get("HOME").map(|home| format!("{home}/.config/gcloud/application_default_credentials.json"));
        let path = variables.get("GOOGLE_APPLICATION_CREDENTIALS").or(usual);
        let Some(path) = path.filter(|_| variables.first(&PREFERRED).is_none()) else { return Ok(None) };

        let file = std::fs::read_to_string(&path).ok().and_then(|text| text.parse::<Value>().ok());
        let file = file.filter(|file| file["type"] == "external_account");
        file.map(|file| Self::parse(&file).map_err(|what| format!("{path}: {what}"))).transpose()
    }

    fn parse(file: &Value) -> Result<Self, String> {
        let source = &file["credential_source"];
        let has_token = source["file"].is_string() || source["url"].is_string();
        if !has_token || source["environment_id"].is_string() {
            return Err(
                "its credential_source must be a file or a URL with a token, not AWS, a program or a certificate"
                    .into(),
            );
        }

        let token_url = text(file, "token_url")?;
        let impersonation_url = text(file, "service_account_impersonation_url").ok();
        if !impersonation_url.iter().chain([&token_url]).all(|url| is_private(url, &[])) {
            return Err("its token_url and service_account_impersonation_url must use https://".into());
        }

        Ok(Self {
            audience: text(file, "audience")?,
            subject_token_type: text(file, "subject_token_type")?,
            token_url,
            impersonation_url,
            user_project: text(file, "workforce_pool_user_project").ok(),
            credential_source: source.clone(),
        })
    }

    /// Read each time, because its provider renews it.
    async fn subject_token(&self, http: &HttpClient) -> Result<String, AnyError> {
        let source = &self.credential_source;
        let content = match source["file"].as_str() {
            Some(path) => {
                tokio::fs::read_to_string(path).await.map_err(|error| format!("cannot read {path}: {error}"))?
            }
            None => {
                let url = text(source, "url")?;
                call(http, "GET", &url, &headers_of(source), String::new()).await?
            }
        };

        if source["format"]["type"] != "json" {
            return Ok(content.trim().to_owned());
        }
        Ok(text(&content.parse()?, &text(&source["format"], "subject_token_field_name")?)?)
    }

    fn exchange_form(&self, subject_token: &str) -> String {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange");
        form.append_pair("requested_token_type", "urn:ietf:params:oauth:token-type:access_token");
        form.append_pair("audience", &self.audience);
        form.append_pair("scope", SCOPE);
        form.append_pair("subject_token_type", &self.subject_token_type);
        form.append_pair("subject_token", subject_token);
        if let Some(project) = &self.user_project {
            form.append_pair("options", &json!({ "userProject": project }).to_string());
        }
        form.finish()
    }
}

fn headers_of(source: &Value) -> Vec<(&str, &str)> {
    let headers = source["headers"].as_object().into_iter().flatten();
    headers.filter_map(|(name, value)| Some((name.as_str(), value.as_str()?))).collect()
}

impl Source for ExternalAccount {
    type Credential = GcpCredential;

    async fn fetch(&self, http: &HttpClient) -> Result<(GcpCredential, SystemTime), AnyError> {
        let form = self.exchange_form(&self.subject_token(http).await?);
        let headers = [("content-type", "application/x-www-form-urlencoded")];
        let exchanged: Value = call(http, "POST", &self.token_url, &headers, form).await?.parse()?;
        let bearer = text(&exchanged, "access_token")?;

        let Some(url) = &self.impersonation_url else {
            let lifetime_s = exchanged["expires_in"].as_u64().unwrap_or(u64::MAX).min(LONGEST_LIFETIME_S);
            return Ok((GcpCredential { bearer }, SystemTime::now() + Duration::from_secs(lifetime_s)));
        };

        let authorization = format!("Bearer {bearer}");
        let headers = [("content-type", "application/json"), ("authorization", authorization.as_str())];
        let body = json!({ "scope": [SCOPE] }).to_string();
        let granted: Value = call(http, "POST", url, &headers, body).await?.parse()?;
        Ok((GcpCredential { bearer: text(&granted, "accessToken")? }, time(&granted, "expireTime")?))
    }
}
