//! Turns the library's errors into one sentence that says what is wrong. Their own text has the request's URL, and with
//! it Azure's token.

use object_store::client::HttpError;
use std::error::Error;

use super::location::{Address, Provider};
use super::traffic::Request;
use super::transport::{Refusal, one_line};
use crate::bucket::objects::BucketError;

const NO_BUCKET: &str = "does not exist: create it, or correct its name in ottla.bucket.url";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// A setting or a right is wrong, so waiting does not help.
    #[error("{0}")]
    Wrong(String),
    #[error("{0}")]
    Away(String),
    /// The bucket works, but the object is missing or too short.
    #[error(transparent)]
    Object(BucketError),
}

impl Failure {
    /// Whether the server has said that there is no such bucket.
    pub(super) fn denies_bucket(&self) -> bool {
        matches!(self, Self::Wrong(sentence) if sentence.contains(NO_BUCKET))
    }

    pub(super) fn missing(key: &str) -> Self {
        Self::Object(BucketError::Missing { key: key.to_owned() })
    }

    pub(super) fn too_short(key: &str, end: u64) -> Self {
        Self::Object(BucketError::Damaged { key: key.to_owned(), what: format!("it has fewer than {end} bytes") })
    }
}

impl From<Failure> for BucketError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Wrong(sentence) | Failure::Away(sentence) => Self::Unavailable(sentence),
            Failure::Object(error) => error,
        }
    }
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(Some(error as &(dyn Error + 'static)), |&error| error.source())
}

fn first_cause(error: &object_store::Error) -> String {
    causes(error).last().map(|cause| one_line(&cause.to_string())).unwrap_or_default()
}

pub(super) fn refusal(error: &object_store::Error) -> Option<&Refusal> {
    causes(error).find_map(|cause| cause.downcast_ref::<Refusal>())
}

/// A 404 alone says nothing: it may be about the bucket, or come from a proxy.
pub(super) fn says_missing(error: &object_store::Error) -> bool {
    refusal(error)
        .is_some_and(|refusal| refusal.status == 404 && matches!(&*refusal.code, "NoSuchKey" | "BlobNotFound"))
}

/// Whether the server has not answered, or wants to be asked later.
pub(super) fn is_temporary(error: &object_store::Error) -> bool {
    refusal(error).map_or_else(|| causes(error).any(|cause| cause.is::<HttpError>()), Refusal::is_temporary)
}

impl Address {
    fn subject(&self) -> String {
        match &self.endpoint {
            Some(endpoint) => format!("the bucket {} at {endpoint}", self.url),
            None => format!("the bucket {}", self.url),
        }
    }

    fn variables(&self) -> &'static str {
        match self.provider {
            Provider::S3 => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            Provider::Google => "GOOGLE_APPLICATION_CREDENTIALS",
            Provider::Azure => "AZURE_STORAGE_ACCOUNT and AZURE_STORAGE_KEY",
        }
    }

    pub fn without_credentials(&self, error: &object_store::Error) -> Failure {
        let sentence = format!(
            "there are no credentials for {}: set {}, or give this machine or pod a role (asking for one failed: {})",
            self.subject(),
            self.variables(),
            first_cause(error)
        );
        if refusal(error).is_some_and(Refusal::is_temporary) {
            Failure::Away(sentence)
        } else {
            Failure::Wrong(sentence)
        }
    }

    pub fn explain(&self, request: Request, error: &object_store::Error) -> Failure {
        if let Some(refusal) = refusal(error) {
            return self.refused(request, refusal);
        }
        let (bucket, cause) = (self.subject(), first_cause(error));
        // A request that deletes several objects succeeds, and has a code for each of them.
        if ["(code: AccessDenied)", "(code: 403)"].iter().any(|code| error.to_string().contains(code)) {
            Failure::Wrong(format!("{bucket} {}", self.denies(request)))
        } else if cause.contains("certificate") {
            Failure::Wrong(format!(
                "{bucket} has a certificate that this machine does not trust ({cause}): install ca-certificates, or name the CA's file in SSL_CERT_FILE"
            ))
        } else if cause.contains("InvalidContentType") {
            Failure::Wrong(format!("{bucket} does not speak TLS: check whether ottla.bucket.endpoint needs http://"))
        } else if causes(error).any(|cause| cause.is::<HttpError>()) {
            Failure::Away(format!(
                "{bucket} does not answer ({cause}): check the server, the network and ottla.bucket.endpoint"
            ))
        } else {
            Failure::Away(format!(
                "{bucket} does not answer like an object store ({cause}): check ottla.bucket.endpoint"
            ))
        }
    }

    fn refused(&self, request: Request, refusal: &Refusal) -> Failure {
        let (bucket, message) = (self.subject(), refusal.message.trim_end_matches('.'));
        let said = if message.is_empty() { refusal.to_string() } else { format!("{refusal}: {message}") };
        if refusal.is_temporary() {
            return Failure::Away(format!("{bucket} cannot take requests now ({said})"));
        }
        let own_region = self.region.as_deref().unwrap_or_default();
        let other_region = refusal.region.as_deref().filter(|region| *region != own_region);
        let what = match (&*refusal.code, refusal.status) {
            ("NoSuchBucket" | "ContainerNotFound" | "InvalidBucketName" | "InvalidResourceName", _) => {
                NO_BUCKET.to_owned()
            }
            ("InvalidAccessKeyId", _) => "does not know the access key: check AWS_ACCESS_KEY_ID".to_owned(),
            ("SignatureDoesNotMatch", _) => "says that the secret is wrong: check AWS_SECRET_ACCESS_KEY".to_owned(),
            ("ExpiredToken" | "InvalidToken" | "InvalidTokenId", _) => {
                "says that the session's token is wrong or has expired: renew AWS_SESSION_TOKEN".to_owned()
            }
            (code, _) if code == "RequestTimeTooSkewed" || refusal.blames_date => {
                "says that this machine's clock is wrong: set both clocks, for example with NTP".to_owned()
            }
            (
                "PermanentRedirect"
                | "AuthorizationHeaderMalformed"
                | "IllegalLocationConstraintException"
                | "InvalidRegion",
                _,
            )
            | (_, 301) => {
                let wanted = other_region.unwrap_or("the bucket's region");
                format!("is not in the region {own_region}: set ottla.bucket.region to {wanted}")
            }
            ("SecondLevelDomainForbidden" | "PathStyleDomainForbidden" | "VirtualHostDomainRequired", _) => {
                "wants its name in the host name: set ottla.bucket.addressing.style=virtual".to_owned()
            }
            (_, 403) if message.contains("kms:") => {
                "denies the use of its KMS key: grant kms:GenerateDataKey and kms:Decrypt".to_owned()
            }
            ("InvalidObjectState" | "BlobArchived", _) => {
                "has moved an object to an archive class: restore it, and remove the lifecycle rule".to_owned()
            }
            ("AuthenticationFailed", _) | (_, 401) => {
                format!("does not accept the credentials: check {}", self.variables())
            }
            // The message may name the policy that denies.
            (_, 403) => return Failure::Wrong(format!("{bucket} {} ({said})", self.denies(request))),
            ("", _) => {
                "does not answer like an object store: check the scheme and port in ottla.bucket.endpoint".to_owned()
            }
            _ => return Failure::Wrong(format!("{bucket} refuses a request ({said})")),
        };
        Failure::Wrong(format!("{bucket} {what} ({refusal})"))
    }

    fn denies(&self, request: Request) -> String {
        let (verb, of_s3, of_google) = match request {
            Request::Put => ("write", "s3:PutObject", "storage.objects.create"),
            Request::Get => ("read", "s3:GetObject", "storage.objects.get"),
            Request::List => ("list", "s3:ListBucket", "storage.objects.list"),
            Request::Delete => ("delete", "s3:DeleteObject", "storage.objects.delete"),
        };
        let right = match self.provider {
            Provider::S3 => of_s3,
            Provider::Google => of_google,
            Provider::Azure => "the role Storage Blob Data Contributor",
        };
        format!("denies the right to {verb} objects: grant {right}")
    }
}
