//! DescribeUserScramCredentials v0 (KIP-554). Tells only by which mechanisms a user can log in.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
use kafka_protocol::protocol::StrBytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::cluster::MetadataImage;
use crate::security::sasl::ScramHash;

pub async fn handle(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let results = described(&broker.cluster.image(), &request.users.unwrap_or_default());
    DescribeUserScramCredentialsResponse::default().with_results(results)
}

/// One result for each name. No names mean all users with credentials.
fn described(image: &MetadataImage, users: &[UserName]) -> Vec<DescribeUserScramCredentialsResult> {
    if users.is_empty() {
        let users: BTreeSet<&Arc<str>> = image.scram_credentials().map(|((user, _), _)| user).collect();
        return users.into_iter().map(|user| of_user(image, user)).collect();
    }
    let mut counts: BTreeMap<&StrBytes, usize> = BTreeMap::new();
    users.iter().for_each(|user| *counts.entry(&user.name).or_default() += 1);
    let result = |(user, count): (&StrBytes, usize)| match count {
        1 => of_user(image, user),
        _ => refused(
            user,
            ResponseError::DuplicateResource,
            "Cannot describe SCRAM credentials for the same user twice in a single request: ",
        ),
    };
    counts.into_iter().map(result).collect()
}

fn of_user(image: &MetadataImage, user: &str) -> DescribeUserScramCredentialsResult {
    let infos = ScramHash::ALL.into_iter().filter_map(|hash| {
        let iterations = image.scram_credential(user, hash)?.iterations;
        Some(CredentialInfo::default().with_mechanism(hash.code()).with_iterations(iterations))
    });
    let infos: Vec<CredentialInfo> = infos.collect();
    if infos.is_empty() {
        let message = "Attempt to describe a user credential that does not exist: ";
        return refused(user, ResponseError::ResourceNotFound, message);
    }
    let user = StrBytes::from_string(user.to_owned());
    DescribeUserScramCredentialsResult::default().with_user(user).with_credential_infos(infos)
}

fn refused(user: &str, error: ResponseError, message: &str) -> DescribeUserScramCredentialsResult {
    DescribeUserScramCredentialsResult::default()
        .with_user(StrBytes::from_string(user.to_owned()))
        .with_error_code(error.code())
        .with_error_message(Some(StrBytes::from_string(format!("{message}{user}"))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::apply::apply;
    use crate::cluster::metadata::delta::Delta;
    use crate::cluster::metadata::record::Record;
    use crate::security::sasl::ScramCredential;

    #[test]
    fn users_are_described_once_each() {
        let mut image = MetadataImage::default();
        assert!(described(&image, &[]).is_empty());
        let records = [("ann", ScramHash::Sha256), ("ann", ScramHash::Sha512), ("carl", ScramHash::Sha512)];
        let records = records.map(|(user, hash)| {
            let credential = ScramCredential::from_salted_password(hash, b"p", b"salt".to_vec(), 4096);
            Record::ScramCredentialChanged { user: user.into(), hash, credential: Some(credential) }
        });
        apply(&mut image, &records, &mut Delta::default()).unwrap();
        let shown = |names: &[&'static str]| {
            let users = names.iter().map(|name| UserName::default().with_name(StrBytes::from_static_str(name)));
            let results = described(&image, &users.collect::<Vec<_>>()).into_iter();
            let shown = results.map(|one| (one.user.to_string(), one.error_code, one.credential_infos.len()));
            shown.collect::<Vec<_>>()
        };
        assert_eq!(shown(&[]), [("ann".into(), 0, 2), ("carl".into(), 0, 1)]);
        let named = shown(&["carl", "dora", "dora", "bob"]);
        assert_eq!(named, [("bob".into(), 91, 0), ("carl".into(), 0, 1), ("dora".into(), 92, 0)]);
    }
}
