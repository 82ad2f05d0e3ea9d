//! Creates, renews and ends delegation tokens (KIP-48, Kafka's `DelegationTokenControlManager`).

use kafka_protocol::error::ResponseError;
use std::sync::Arc;

use super::Decision;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::Record;
use crate::security::delegation_token::DelegationToken;
use crate::security::principal::Principal;

/// Removes at most this many expired tokens at once.
const MAX_REMOVED: usize = 10_000;

pub fn create(token: DelegationToken) -> Decision<()> {
    Decision { records: vec![Record::DelegationTokenChanged(Arc::new(token))], reply: () }
}

/// Moves the time at which a token expires. `None`: it ends now, also if it has expired already. The reply is the new
/// time.
///
/// # Errors
/// When there is no such token, it has expired, or it belongs to somebody else.
pub fn expire_at(
    image: &MetadataImage,
    id: &str,
    principal: &Principal,
    expires_at_ms: Option<i64>,
    now_ms: i64,
    is_expired_first: bool,
) -> Decision<Result<i64, ResponseError>> {
    let refused = |error| Decision::unchanged(Err(error));
    let Some(token) = image.delegation_token(id) else { return refused(ResponseError::DelegationTokenNotFound) };
    let is_late = expires_at_ms.is_some() && token.is_expired(now_ms);
    // Kafka looks at the time first when it renews a token, and at the principal first when it ends one.
    if is_late && is_expired_first {
        return refused(ResponseError::DelegationTokenExpired);
    }
    if !token.belongs_to(principal) {
        return refused(ResponseError::DelegationTokenOwnerMismatch);
    }
    if is_late {
        return refused(ResponseError::DelegationTokenExpired);
    }
    match expires_at_ms {
        None => Decision { records: vec![Record::DelegationTokenRemoved { id: id.into() }], reply: Ok(now_ms) },
        Some(at_ms) => {
            let expires_at_ms = at_ms.min(token.latest_expiry_ms);
            let token = DelegationToken { expires_at_ms, ..DelegationToken::clone(token) };
            Decision { records: vec![Record::DelegationTokenChanged(Arc::new(token))], reply: Ok(expires_at_ms) }
        }
    }
}

/// Removes the tokens that have expired.
pub fn remove_expired(image: &MetadataImage, now_ms: i64) -> Decision<()> {
    let expired = image.delegation_tokens().filter(|token| token.is_expired(now_ms)).take(MAX_REMOVED);
    let records = expired.map(|token| Record::DelegationTokenRemoved { id: Arc::clone(&token.id) });
    Decision { records: records.collect(), reply: () }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::apply::apply;
    use crate::cluster::metadata::delta::Delta;
    use crate::security::delegation_token::TokenSecret;

    fn image() -> MetadataImage {
        let token = DelegationToken {
            id: "id".into(),
            owner: Principal::user("alice"),
            requester: Principal::user("alice"),
            renewers: vec![Principal::user("bob")],
            issued_at_ms: 0,
            expires_at_ms: 100,
            latest_expiry_ms: 200,
            credentials: TokenSecret::new("secret").credentials("id"),
        };
        let mut image = MetadataImage::default();
        apply(&mut image, &create(token).records, &mut Delta::default()).unwrap();
        image
    }

    #[test]
    fn a_token_lives_as_long_as_its_owner_wants() {
        let (alice, bob, carl) = (Principal::user("alice"), Principal::user("bob"), Principal::user("carl"));
        let mut image = image();
        let before = image.clone();
        assert_eq!(MetadataImage::from_bytes(&image.to_bytes().unwrap()).unwrap(), image);
        let decision = expire_at(&image, "id", &bob, Some(150), 50, true);
        assert_eq!(decision.reply, Ok(150));
        apply(&mut image, &decision.records, &mut Delta::default()).unwrap();
        assert!(Delta::between(&before, &image).access_changed);
        assert_eq!(expire_at(&image, "id", &alice, Some(900), 50, false).reply, Ok(200));

        let reply = |id, principal, at_ms, now_ms, is_expired_first| {
            expire_at(&image, id, principal, at_ms, now_ms, is_expired_first).reply.unwrap_err()
        };
        assert_eq!(reply("other", &alice, None, 0, false), ResponseError::DelegationTokenNotFound);
        assert_eq!(reply("id", &carl, Some(160), 50, false), ResponseError::DelegationTokenOwnerMismatch);
        assert_eq!(reply("id", &carl, Some(160), 151, false), ResponseError::DelegationTokenOwnerMismatch);
        assert_eq!(reply("id", &carl, Some(160), 151, true), ResponseError::DelegationTokenExpired);
        assert_eq!(reply("id", &alice, Some(160), 151, false), ResponseError::DelegationTokenExpired);

        assert!(remove_expired(&image, 150).records.is_empty());
        let ends = [expire_at(&image, "id", &alice, None, 151, false).records, remove_expired(&image, 151).records];
        for records in ends {
            let mut image = image.clone();
            apply(&mut image, &records, &mut Delta::default()).unwrap();
            assert_eq!(image.delegation_tokens().count(), 0);
        }
    }
}
