//! The MD5 of an upload. The library sends no checksum to Google or Azure, and compares no ETag.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use object_store::azure::{AzureAuthorizer, AzureCredential};
use object_store::client::{HttpError, HttpRequest};
use object_store::{HeaderValue, PutPayload};
use std::sync::Arc;

use super::transport::lasting;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Md5Sum([u8; 16]);

impl Md5Sum {
    pub async fn of(payload: &PutPayload) -> Self {
        let mut digest = Md5::new();
        for part in payload {
            digest.update(part);
            // Downloads share this thread.
            tokio::task::yield_now().await;
        }
        Self(digest.finalize().into())
    }

    /// `None` if the ETag does not look like an MD5. With some kinds of encryption, it only looks like one.
    pub fn in_etag(etag: &str) -> Option<Self> {
        let digits = Some(etag.trim_start_matches("W/").trim_matches('"')).filter(|digits| digits.len() == 32)?;
        u128::from_str_radix(digits, 16).ok().map(|number| Self(number.to_be_bytes()))
    }
}

/// An extension of a request, which the transport turns into the header `Content-MD5`.
#[derive(Clone)]
pub(super) struct ContentMd5 {
    pub sum: Md5Sum,
    /// Azure's account and shared key. Their signature covers the header, so it must be made again.
    pub signer: Option<(String, Arc<AzureCredential>)>,
}

impl ContentMd5 {
    pub fn add_header(request: &mut HttpRequest) -> Result<(), HttpError> {
        let Some(Self { sum, signer }) = request.extensions_mut().remove() else { return Ok(()) };
        let value = HeaderValue::try_from(STANDARD.encode(sum.0)).map_err(lasting)?;
        request.headers_mut().insert("content-md5", value);

        if let Some((account, key)) = signer
            && request.headers_mut().remove("authorization").is_some()
        {
            AzureAuthorizer::new(&key, &account).try_authorize(request).map_err(lasting)?;
        }
        Ok(())
    }
}
