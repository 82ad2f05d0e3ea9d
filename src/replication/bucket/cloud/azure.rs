//! What Azure needs beyond the library: a signed checksum, and deleting without a batch.

use object_store::azure::{AzureAuthorizer, AzureCredential, MicrosoftAzure};
use object_store::client::HttpClient;
use object_store::path::Path;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::sync::Arc;

use super::transport::{library_error, request};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_');

pub(super) struct Azure {
    pub store: MicrosoftAzure,
    pub account: String,
    pub container_url: String,
    pub http: HttpClient,
}

impl Azure {
    /// The account and its shared key, if requests are signed with one.
    pub async fn signer(&self) -> object_store::Result<Option<(String, Arc<AzureCredential>)>> {
        let credential = self.store.credentials().get_credential().await?;
        let is_shared_key = matches!(*credential, AzureCredential::AccessKey(_));
        Ok(is_shared_key.then(|| (self.account.clone(), credential)))
    }

    pub async fn delete(&self, path: &Path) -> object_store::Result<()> {
        let url = format!("{}/{}", self.container_url, utf8_percent_encode(path.as_ref(), ESCAPED));
        let mut request = request("DELETE", &url, &[], String::new()).map_err(library_error)?;

        let credential = self.store.credentials().get_credential().await?;
        AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request)?;
        self.http.execute(request).await.map(drop).map_err(library_error)
    }
}
