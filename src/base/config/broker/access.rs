//! What the configuration says about access: who decides, and who may do everything.
//!
//! A broker must never be more open than its configuration says. Ottla loads no Java classes, so a class that protects something stops the start, unless it is one
//! of Kafka's own.

use super::BrokerConfig;
use crate::config::dynamic::key_of;
use crate::config::key::Valid;
use crate::config::{ConfigError, PLUGIN_KEYS};

const SUPER_USERS: &str = PLUGIN_KEYS[0];
const ALLOWS_WITHOUT_ACL: &str = PLUGIN_KEYS[1];

/// Kafka's own authorizers. The older ones have the same rules.
pub(super) const AUTHORIZERS: &[&str] = &[
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

impl BrokerConfig {
    /// Whether ACLs decide who may do what. Without an authorizer, everybody may do everything.
    pub fn has_authorizer(&self) -> bool {
        !self.authorizer_class_name.is_empty()
    }

    /// Who may do everything, each as `Type:name`.
    pub fn super_users(&self) -> impl Iterator<Item = &str> {
        let text = self.settings.get(SUPER_USERS).unwrap_or_default();
        text.split(';').map(str::trim).filter(|user| !user.is_empty())
    }

    /// Whether everybody may use what no ACL is about. Only the word `true` says so.
    pub fn allows_without_acl(&self) -> bool {
        self.settings.get(ALLOWS_WITHOUT_ACL).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
    }

    pub(super) fn check_access(&self) -> Result<(), ConfigError> {
        if let Some(user) = self.super_users().find(|user| !user.contains(':')) {
            return Err(ConfigError::Invalid {
                name: SUPER_USERS.to_owned(),
                value: user.to_owned(),
                reason: "each user must have the form User:name, with a semicolon between two".to_owned(),
            });
        }
        // Those without a prefix are checked when their values are read.
        let given = self.settings.iter().chain(self.dynamic_default.iter().chain(self.dynamic_broker.iter()).map(pair));
        for (name, text) in given.filter(|(name, _)| name.starts_with("listener.name.")) {
            if let Some(key) = key_of(name)
                && let Valid::Class { .. } = key.valid
            {
                key.parse(text).map_err(|error| ConfigError::Relation(format!("{name}: {error}")))?;
            }
        }
        Ok(())
    }

    pub(super) fn access_notice(&self) -> Option<String> {
        let without = !self.has_authorizer()
            && (self.settings.contains(SUPER_USERS) || self.settings.contains(ALLOWS_WITHOUT_ACL));
        without.then(|| {
            format!("{SUPER_USERS} and {ALLOWS_WITHOUT_ACL} have no effect without authorizer.class.name: everybody may do everything")
        })
    }
}

fn pair<'a>((name, text): (&'a String, &'a String)) -> (&'a str, &'a str) {
    (name, text)
}

#[cfg(test)]
mod tests {
    use crate::config::fixtures::broker;

    #[test]
    fn a_class_that_protects_something_stops_the_start_unless_it_is_kafkas() {
        for (name, value, advice) in [
            ("authorizer.class.name", "org.example.Authorizer", "StandardAuthorizer"),
            ("create.topic.policy.class.name", "org.example.Policy", "ACLs"),
            ("alter.config.policy.class.name", "org.example.Policy", "ACLs"),
            ("client.quota.callback.class", "org.example.Quotas", "kafka-configs"),
            ("principal.builder.class", "org.example.Builder", "ssl.principal.mapping.rules"),
            ("listener.name.clients.principal.builder.class", "org.example.Builder", "ssl.principal.mapping.rules"),
            ("security.providers", "org.example.Provider", "remove the key"),
            ("ssl.engine.factory.class", "org.example.Engines", "ssl.keystore.location"),
            ("listener.name.clients.plain.sasl.server.callback.handler.class", "org.example.Ldap", "sasl.jaas.config"),
        ] {
            let error = broker(&[(name, value)]).unwrap_err().to_string();
            assert!([name, value, advice].iter().all(|part| error.contains(part)), "{error}");
            assert!(broker(&[(name, "")]).is_ok(), "{name}");
        }
        for (name, value) in [
            ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
            ("principal.builder.class", "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"),
        ] {
            assert!(broker(&[(name, value)]).is_ok(), "{name}");
        }
    }

    #[test]
    fn the_authorizers_own_keys_are_read() {
        let open = broker(&[("super.users", "User:a")]).unwrap();
        assert!(!open.has_authorizer());
        assert!(open.notices().concat().contains("everybody may do everything"));
        let authorizer = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
        let config = broker(&[
            authorizer,
            ("super.users", " User:CN=a,OU=b ; ;User:b"),
            ("allow.everyone.if.no.acl.found", "True"),
        ])
        .unwrap();
        assert!(config.has_authorizer() && config.allows_without_acl());
        assert!(config.super_users().eq(["User:CN=a,OU=b", "User:b"]));
        assert!(!config.notices().concat().contains("super.users"), "{:?}", config.notices());
        assert!(!broker(&[authorizer, ("allow.everyone.if.no.acl.found", "yes")]).unwrap().allows_without_acl());
        let error = broker(&[authorizer, ("super.users", "alice")]).unwrap_err().to_string();
        assert!(error.contains("super.users") && error.contains("alice") && error.contains("User:name"), "{error}");
    }
}
