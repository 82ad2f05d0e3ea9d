//! Which quota applies to a client: the most specific one, as in Kafka.

use std::collections::HashMap;
use std::sync::Arc;

use crate::cluster::MetadataImage;
use crate::cluster::metadata::quota::{EntityName, QuotaEntity, QuotaKey};

/// Limits by client id.
#[derive(Debug, Default)]
struct ByClientId {
    named: HashMap<Arc<str>, f64>,
    others: Option<f64>,
}

impl ByClientId {
    fn set(&mut self, client_id: &EntityName, limit: f64) {
        match client_id {
            EntityName::Named(name) => drop(self.named.insert(Arc::clone(name), limit)),
            EntityName::Default => self.others = Some(limit),
        }
    }

    /// Clients without an id have no quota of clients, not even the default.
    fn get(&self, client_id: &str) -> Option<f64> {
        if client_id.is_empty() {
            return None;
        }
        self.named.get(client_id).copied().or(self.others)
    }
}

/// The limits of one user, or of all users without limits of their own.
#[derive(Debug, Default)]
struct OfUser {
    whole: Option<f64>,
    clients: ByClientId,
}

/// All limits for one kind of quota.
#[derive(Debug, Default)]
pub struct Limits {
    users: HashMap<Arc<str>, OfUser>,
    other_users: OfUser,
    clients: ByClientId,
    is_set: bool,
}

/// Who shares a quota: all clients of a user, all users of a client id, or the clients that have both in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Who<'a> {
    pub user: Option<&'a str>,
    pub client_id: Option<&'a str>,
}

impl Limits {
    pub fn of(image: &MetadataImage, key: QuotaKey) -> Self {
        let mut limits = Self::default();
        for (entity, quotas) in image.quotas() {
            let Some(limit) = quotas.get(&key).map(|limit| limit.0) else { continue };
            match entity {
                QuotaEntity::User(user) => limits.of_user(user).whole = Some(limit),
                QuotaEntity::UserAndClientId(user, client_id) => limits.of_user(user).clients.set(client_id, limit),
                QuotaEntity::ClientId(client_id) => limits.clients.set(client_id, limit),
                QuotaEntity::Ip(_) => continue,
            }
            limits.is_set = true;
        }
        limits
    }

    fn of_user(&mut self, user: &EntityName) -> &mut OfUser {
        match user {
            EntityName::Named(name) => self.users.entry(Arc::clone(name)).or_default(),
            EntityName::Default => &mut self.other_users,
        }
    }

    pub fn is_empty(&self) -> bool {
        !self.is_set
    }

    /// The client's limit, and with whom it shares that.
    pub fn find<'a>(&self, user: &'a str, client_id: &'a str) -> Option<(Who<'a>, f64)> {
        let of = |own: &OfUser| {
            let both =
                own.clients.get(client_id).map(|limit| (Who { user: Some(user), client_id: Some(client_id) }, limit));
            both.or_else(|| Some((Who { user: Some(user), client_id: None }, own.whole?)))
        };
        self.users
            .get(user)
            .and_then(of)
            .or_else(|| of(&self.other_users))
            .or_else(|| Some((Who { user: None, client_id: Some(client_id) }, self.clients.get(client_id)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::apply::apply;
    use crate::cluster::metadata::delta::Delta;
    use crate::cluster::metadata::quota::QuotaValue;
    use crate::cluster::metadata::record::Record;

    #[test]
    fn the_most_specific_quota_applies() {
        let named = |name: &str| EntityName::Named(name.into());
        let rest = || EntityName::Default;
        // From the least specific one to the most specific one.
        let order = [
            QuotaEntity::ClientId(rest()),
            QuotaEntity::ClientId(named("c")),
            QuotaEntity::User(rest()),
            QuotaEntity::UserAndClientId(rest(), rest()),
            QuotaEntity::UserAndClientId(rest(), named("c")),
            QuotaEntity::User(named("u")),
            QuotaEntity::UserAndClientId(named("u"), rest()),
            QuotaEntity::UserAndClientId(named("u"), named("c")),
        ];
        let (mut image, key) = (MetadataImage::default(), QuotaKey::ProducerByteRate);
        assert!(Limits::of(&image, key).is_empty());
        for (place, entity) in order.into_iter().enumerate() {
            let limit = place as f64 + 1.0;
            let record = Record::QuotaChanged { entity, key, value: Some(QuotaValue(limit)) };
            apply(&mut image, &[record], &mut Delta::default()).unwrap();
            let limits = Limits::of(&image, key);
            assert_eq!(limits.find("u", "c").unwrap().1, limit);
        }
        let limits = Limits::of(&image, key);
        let of = |user, client_id| limits.find(user, client_id).map(|(who, limit)| (who.user, who.client_id, limit));
        assert_eq!(of("u", "other"), Some((Some("u"), Some("other"), 7.0)));
        assert_eq!(of("other", "c"), Some((Some("other"), Some("c"), 5.0)));
        assert_eq!(of("u", ""), Some((Some("u"), None, 6.0)), "a client without an id");
        assert!(Limits::of(&image, QuotaKey::ConsumerByteRate).find("u", "c").is_none());
    }
}
