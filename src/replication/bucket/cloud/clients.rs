//! Sets up the library's client for each cloud, with the credentials from that cloud's usual places.

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::client::HttpConnector;
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder};
use object_store::path::Path;
use object_store::{BackoffConfig, Certificate, ClientOptions, ObjectStore, ObjectStoreExt, RetryConfig};
use std::collections::BTreeMap;
use std::error::Error;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use super::azure::Azure;
use super::checksum::{ContentMd5, Md5Sum};
use super::credentials::Renewing;
use super::credentials::container::Container;
use super::credentials::federation::ExternalAccount;
use super::location::{Address, Provider};
use super::profile::{Profile, ProfileKeys};
use super::transport::Connector;

/// Short, because all callers try again, and people should soon learn of a failure. One silence gets a second attempt.
const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig { init_backoff: Duration::from_millis(100), max_backoff: Duration::from_secs(1), base: 2.0 },
    max_retries: 3,
    retry_timeout: Duration::from_secs(12),
};

/// Environment variables.
pub(super) struct Variables(BTreeMap<String, String>);

impl Variables {
    pub fn of_this_process() -> Self {
        Self::new(std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok())))
    }

    /// Secrets from files often end with a line break, and templates write empty values for what is not set.
    pub fn new(pairs: impl Iterator<Item = (String, String)>) -> Self {
        Self(
            pairs.map(|(name, value)| (name, value.trim().to_owned())).filter(|(_, value)| !value.is_empty()).collect(),
        )
    }

    pub fn get(&self, name: &str) -> Option<String> {
        self.0.get(name).cloned()
    }

    pub fn first(&self, names: &[&str]) -> Option<String> {
        names.iter().find_map(|name| self.get(name))
    }

    /// Those that the library knows.
    fn known<K: FromStr>(&self, prefix: &str) -> Vec<(K, String)> {
        let own = self.0.iter().filter(|(name, _)| name.starts_with(prefix));
        own.filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, value.clone()))).collect()
    }
}

pub(super) enum Client {
    S3 { store: AmazonS3, without_bulk_delete: AmazonS3 },
    Google(GoogleCloudStorage),
    Azure(Azure),
}

impl Client {
    /// Adds to the address what only the environment says.
    pub fn new(address: &mut Address, variables: &Variables) -> Result<Self, Box<dyn Error>> {
        Ok(match address.provider {
            Provider::S3 => s3(address, variables)?,
            Provider::Google => Self::Google(google(address, variables)?),
            Provider::Azure => Self::Azure(azure(address, variables)?),
        })
    }

    pub fn store(&self) -> &dyn ObjectStore {
        match self {
            Self::S3 { store, .. } => store,
            Self::Google(store) => store,
            Self::Azure(Azure { store, .. }) => store,
        }
    }

    /// `None` for S3, where the library sends a checksum.
    pub async fn content_md5(&self, sum: Md5Sum) -> object_store::Result<Option<ContentMd5>> {
        Ok(match self {
            Self::S3 { .. } => None,
            Self::Google(_) => Some(ContentMd5 { sum, signer: None }),
            Self::Azure(azure) => Some(ContentMd5 { sum, signer: azure.signer().await? }),
        })
    }

    /// Sends a plain DELETE, which every server has.
    pub async fn delete_one(&self, path: Path) -> object_store::Result<()> {
        match self {
            Self::S3 { without_bulk_delete, .. } => without_bulk_delete.delete(&path).await,
            Self::Google(store) => store.delete(&path).await,
            Self::Azure(azure) => azure.delete(&path).await,
        }
    }

    /// The library keeps the credentials until they expire.
    pub async fn fetch_credentials(&self) -> object_store::Result<()> {
        match self {
            Self::S3 { store, .. } => store.credentials().get_credential().await.map(drop),
            Self::Google(store) => store.credentials().get_credential().await.map(drop),
            Self::Azure(Azure { store, .. }) => store.credentials().get_credential().await.map(drop),
        }
    }
}

fn options(address: &Address) -> ClientOptions {
    // S3 closes a connection that is idle for about 20 s.
    ClientOptions::new().with_allow_http(address.is_plaintext()).with_pool_idle_timeout(Duration::from_secs(15))
}

fn s3(address: &mut Address, variables: &Variables) -> Result<Client, Box<dyn Error>> {
    let profile = Profile::of(variables);
    let of_profile = profile.values();
    let setting = |names: &[&str], key: &str| variables.first(names).or_else(|| of_profile.get(key).cloned());
    let endpoint = setting(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"], "endpoint_url");
    address.endpoint = address.endpoint.take().or(endpoint);
    address.region = address.region.take().or(setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region"));
    address.check("AWS_ENDPOINT_URL", "AWS_REGION")?;
    let mut options = options(address);
    if let Some(file) = setting(&["AWS_CA_BUNDLE"], "ca_bundle") {
        let pem = std::fs::read(&file).map_err(|error| format!("cannot read {file}, of AWS_CA_BUNDLE: {error}"))?;
        options = Certificate::from_pem_bundle(&pem)?.into_iter().fold(options, ClientOptions::with_root_certificate);
    }

    // Servers ignore or refuse a checksum that they do not know. So only Amazon gets the cheap one, and the others the
    // SHA-256 that is a part of the signature.
    let mut builder =
        AmazonS3Builder::new().with_client_options(options.clone()).with_unsigned_payload(address.is_amazon());
    if address.is_amazon() {
        // Amazon's certificate does not cover a name with dots.
        let is_host_name = !address.name.contains(['.', '_']);
        builder = builder.with_checksum_algorithm(Checksum::CRC64NVME).with_virtual_hosted_style_request(is_host_name);
    }
    for (key, value) in variables.known("AWS_") {
        builder = builder.with_config(key, value);
    }
    if let Some(is_virtual_hosted) = address.is_virtual_hosted {
        builder = builder.with_virtual_hosted_style_request(is_virtual_hosted);
    }
    if let Some(endpoint) = address.s3_endpoint()? {
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
    }

    if let Some(keys) = profile_keys(profile, variables)? {
        builder = builder.with_credentials(Arc::new(keys));
    } else if let Some(container) = Container::of(variables)? {
        builder = builder.with_credentials(Renewing::new(container, &options)?);
    }

    let builder = builder.with_region(address.region.get_or_insert_with(|| "us-east-1".into()).as_str());
    let builder = builder.with_bucket_name(&address.name).with_retry(RETRY).with_http_connector(Connector);
    let store = builder.clone().build()?;
    let without_bulk_delete =
        builder.with_credentials(Arc::clone(store.credentials())).with_disable_bulk_delete(true).build()?;
    Ok(Client::S3 { store, without_bulk_delete })
}

/// The order is that of Amazon's tools: variables, web identity, profile, container, instance. `None` leaves it to the library.
fn profile_keys(profile: Profile, variables: &Variables) -> Result<Option<ProfileKeys>, String> {
    let has = |name: &str| variables.get(name).is_some();
    match (has("AWS_ACCESS_KEY_ID"), has("AWS_SECRET_ACCESS_KEY")) {
        (true, false) => return Err("AWS_ACCESS_KEY_ID is set, but AWS_SECRET_ACCESS_KEY is not".into()),
        (false, true) => return Err("AWS_SECRET_ACCESS_KEY is set, but AWS_ACCESS_KEY_ID is not".into()),
        (false, false) if !has("AWS_WEB_IDENTITY_TOKEN_FILE") => {}
        // The library would take the machine's role instead.
        (false, false) if !has("AWS_ROLE_ARN") => {
            return Err("AWS_WEB_IDENTITY_TOKEN_FILE is set, but AWS_ROLE_ARN is not".into());
        }
        _ => return Ok(None),
    }
    let name = profile.name.clone();
    let is_container = has("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") || has("AWS_CONTAINER_CREDENTIALS_FULL_URI");
    let is_no_instance =
        variables.get("AWS_EC2_METADATA_DISABLED").is_some_and(|text| text.eq_ignore_ascii_case("true"));
    match ProfileKeys::new(profile) {
        None if has("AWS_PROFILE") => Err(format!(
            "the profile {name} of AWS_PROFILE has no readable keys, and Ottla follows no role_arn, sso or credential_process there"
        )),
        None if is_no_instance && !is_container => {
            Err("there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".into())
        }
        keys => Ok(keys),
    }
}

fn google(address: &Address, variables: &Variables) -> Result<GoogleCloudStorage, Box<dyn Error>> {
    let mut builder = GoogleCloudStorageBuilder::new().with_client_options(options(address));
    for (key, value) in variables.known("GOOGLE_") {
        builder = builder.with_config(key, value);
    }
    if let Some(endpoint) = &address.endpoint {
        builder = builder.with_base_url(endpoint);
    }
    if let Some(account) = ExternalAccount::of(variables)? {
        builder = builder.with_credentials(Renewing::new(account, &options(address))?);
    }
    Ok(builder.with_bucket_name(&address.name).with_retry(RETRY).with_http_connector(Connector).build()?)
}

fn azure(address: &mut Address, variables: &Variables) -> Result<Azure, Box<dyn Error>> {
    let connection = variables.get("AZURE_STORAGE_CONNECTION_STRING").unwrap_or_default();
    let parts: BTreeMap<&str, &str> = connection.split(';').filter_map(|part| part.split_once('=')).collect();
    let setting =
        |names: &[&str], part: &str| variables.first(names).or_else(|| parts.get(part).map(|text| text.to_string()));
    let account = setting(&["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT"], "AccountName");
    let account = account.ok_or("AZURE_STORAGE_ACCOUNT must name the storage account")?;
    let of_suffix = parts.get("EndpointSuffix").map(|suffix| format!("https://{account}.blob.{suffix}"));
    address.endpoint = address.endpoint.take().or(setting(&["AZURE_STORAGE_ENDPOINT"], "BlobEndpoint")).or(of_suffix);
    address.check("AZURE_STORAGE_ENDPOINT", "ottla.bucket.region")?;
    // The library does not know the names that Azure's own tools read.
    let more = [
        (AzureConfigKey::AccountName, Some(account.clone())),
        (AzureConfigKey::AccessKey, setting(&["AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_KEY"], "AccountKey")),
        (AzureConfigKey::SasKey, setting(&["AZURE_STORAGE_SAS_TOKEN"], "SharedAccessSignature")),
        (AzureConfigKey::MsiEndpoint, variables.get("IDENTITY_ENDPOINT")),
        (AzureConfigKey::Endpoint, address.endpoint.clone()),
    ];
    let more = more.into_iter().filter_map(|(key, value)| Some((key, value?)));
    let mut builder = MicrosoftAzureBuilder::new().with_client_options(options(address));
    for (key, value) in variables.known("AZURE_").into_iter().chain(more) {
        builder = builder.with_config(key, value);
    }

    let endpoint = builder.get_config_value(&AzureConfigKey::Endpoint);
    let endpoint = endpoint.unwrap_or_else(|| format!("https://{account}.blob.core.windows.net"));
    Ok(Azure {
        store: builder.with_container_name(&address.name).with_retry(RETRY).with_http_connector(Connector).build()?,
        account,
        container_url: format!("{}/{}", endpoint.trim_end_matches('/'), address.name),
        http: Connector.connect(&options(address))?,
    })
}
