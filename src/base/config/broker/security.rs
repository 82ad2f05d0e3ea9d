//! Keys of TLS, SASL and principals. Names, types, defaults, limits and scopes are those of Kafka 4.4.

use crate::config::key::row::*;
use crate::config::key::{ConfigKey, keys};

/// Kafka's own classes that check who logs in. One of them had another package before Kafka 4.
const SERVER_HANDLERS: &[&str] = &[
    "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
    "org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
];

const TOKEN_VALIDATORS: &[&str] = &[
    "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
    "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
    "org.apache.kafka.common.security.oauthbearer.ClientJwtValidator",
];

pub(super) const SECURITY: &[ConfigKey] = keys! {
    "principal.builder.class", Class, Is("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"), Class { own: &["org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"], instead: "Remove the key. Users get their names by ssl.principal.mapping.rules and sasl.kerberos.principal.to.local.rules" }, Medium, PerBroker, Guard:
        "The Java class that finds out which user a connection belongs to.";
    "sasl.client.callback.handler.class", Class, Null, Any, Medium, ReadOnly, Missing:
        "The Java class for the client's side of SASL.";
    "sasl.enabled.mechanisms", List, Is("GSSAPI"), LIST, Medium, PerBroker, Works:
        "The SASL mechanisms that are offered.";
    "sasl.jaas.config", Password, Null, Any, Medium, PerBroker, Works:
        "The users and passwords of a SASL mechanism, in the JAAS form.";
    "sasl.kerberos.kinit.cmd", String, Is("/usr/bin/kinit"), Any, Medium, PerBroker, Moot:
        "The program that gets Kerberos tickets.";
    "sasl.kerberos.min.time.before.relogin", Long, Is("60000"), Any, Medium, PerBroker, Moot:
        "The minimum number of milliseconds between two logins to Kerberos.";
    "sasl.kerberos.principal.to.local.rules", List, Is("DEFAULT"), LIST, Medium, PerBroker, Works:
        "How a Kerberos principal becomes a user's name.";
    "sasl.kerberos.service.name", String, Null, Any, Medium, PerBroker, Works:
        "The Kerberos name under which the broker runs.";
    "sasl.kerberos.ticket.renew.jitter", Double, Is("0.05"), Any, Medium, PerBroker, Moot:
        "The maximum random part that is added to the renewal time.";
    "sasl.kerberos.ticket.renew.window.factor", Double, Is("0.8"), Any, Medium, PerBroker, Moot:
        "The share of a ticket's life after which it is renewed.";
    "sasl.login.callback.handler.class", Class, Null, Any, Medium, ReadOnly, Works:
        "The Java class for logging in.";
    "sasl.login.class", Class, Null, Any, Medium, ReadOnly, Missing:
        "The Java class that logs in.";
    "sasl.login.connect.timeout.ms", Int, Null, Any, Low, ReadOnly, Works:
        "How long connecting to the authentication server may take.";
    "sasl.login.read.timeout.ms", Int, Null, Any, Low, ReadOnly, Works:
        "How long reading from the authentication server may take.";
    "sasl.login.refresh.buffer.seconds", Short, Is("300"), Any, Medium, PerBroker, Missing:
        "A token is not renewed in its last seconds; this is their number.";
    "sasl.login.refresh.min.period.seconds", Short, Is("60"), Any, Medium, PerBroker, Missing:
        "The minimum number of seconds between two renewals of a token.";
    "sasl.login.refresh.window.factor", Double, Is("0.8"), Any, Medium, PerBroker, Missing:
        "The share of a token's life after which it is renewed.";
    "sasl.login.refresh.window.jitter", Double, Is("0.05"), Any, Medium, PerBroker, Missing:
        "The maximum random part that is added to sasl.login.refresh.window.factor.";
    "sasl.login.retry.backoff.max.ms", Long, Is("10000"), Any, Low, ReadOnly, Works:
        "How long an identity provider that gives no token is asked again.";
    "sasl.login.retry.backoff.ms", Long, Is("100"), Any, Low, ReadOnly, Works:
        "The first pause before an identity provider is asked again for a token. Each pause is twice as long as the one before.";
    "sasl.mechanism.controller.protocol", String, Is("GSSAPI"), Any, High, ReadOnly, Works:
        "The SASL mechanism that is used towards controllers.";
    "sasl.mechanism.inter.broker.protocol", String, Is("GSSAPI"), Any, Medium, PerBroker, Works:
        "The SASL mechanism that brokers use among themselves.";
    "sasl.oauthbearer.allow.unverified.audience", Boolean, Is("false"), Any, Medium, ReadOnly, Works:
        "Whether tokens for any audience are accepted.";
    "sasl.oauthbearer.allow.unverified.issuer", Boolean, Is("false"), Any, Medium, ReadOnly, Works:
        "Whether tokens from any issuer are accepted.";
    "sasl.oauthbearer.assertion.algorithm", String, Is("RS256"), OneOfIgnoringCase(&["ES256", "RS256"]), Medium, ReadOnly, Missing:
        "The algorithm that signs a client assertion.";
    "sasl.oauthbearer.assertion.claim.aud", String, Null, Any, Medium, ReadOnly, Missing:
        "The audience of a client assertion.";
    "sasl.oauthbearer.assertion.claim.exp.seconds", Int, Is("300"), Between(0.0, 86_400.0), Low, ReadOnly, Missing:
        "How long a client assertion is valid.";
    "sasl.oauthbearer.assertion.claim.iss", String, Null, Any, Medium, ReadOnly, Missing:
        "The issuer of a client assertion.";
    "sasl.oauthbearer.assertion.claim.jti.include", Boolean, Is("false"), Any, Medium, ReadOnly, Missing:
        "Whether a client assertion has an id.";
    "sasl.oauthbearer.assertion.claim.nbf.seconds", Int, Is("60"), Between(0.0, 3600.0), Low, ReadOnly, Missing:
        "How many seconds before now a client assertion begins to be valid.";
    "sasl.oauthbearer.assertion.claim.sub", String, Null, Any, Medium, ReadOnly, Missing:
        "The subject of a client assertion.";
    "sasl.oauthbearer.assertion.file", String, Null, Any, Medium, ReadOnly, Missing:
        "A file with a finished client assertion.";
    "sasl.oauthbearer.assertion.private.key.file", String, Null, Any, Medium, ReadOnly, Missing:
        "The file with the key that signs client assertions.";
    "sasl.oauthbearer.assertion.private.key.passphrase", Password, Null, Any, Medium, ReadOnly, Missing:
        "The password of sasl.oauthbearer.assertion.private.key.file.";
    "sasl.oauthbearer.assertion.template.file", String, Null, Any, Medium, ReadOnly, Missing:
        "A file with further claims of a client assertion.";
    "sasl.oauthbearer.client.credentials.client.id", String, Null, Any, Medium, ReadOnly, Works:
        "The client id for the client credentials grant.";
    "sasl.oauthbearer.client.credentials.client.secret", Password, Null, Any, Medium, ReadOnly, Works:
        "The secret for the client credentials grant.";
    "sasl.oauthbearer.clock.skew.seconds", Int, Is("30"), Any, Low, ReadOnly, Works:
        "How far the clocks of broker and authentication server may differ.";
    "sasl.oauthbearer.expected.audience", List, Is(""), LIST, High, ReadOnly, Works:
        "The audiences of which a token must have one.";
    "sasl.oauthbearer.expected.issuer", String, Null, Any, High, ReadOnly, Works:
        "The issuer that a token must have.";
    "sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, Is("3600000"), Any, Low, ReadOnly, Works:
        "How often the keys that verify tokens are fetched.";
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Long, Is("10000"), Any, Low, ReadOnly, Works:
        "The longest pause before the keys that verify tokens are fetched again.";
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Long, Is("100"), Any, Low, ReadOnly, Works:
        "Pause before the keys that verify tokens are fetched again after a failure.";
    "sasl.oauthbearer.jwks.endpoint.url", String, Null, Any, Medium, ReadOnly, Works:
        "Where the keys that verify tokens are.";
    "sasl.oauthbearer.jwt.retriever.class", Class, Is("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever"), Any, Medium, ReadOnly, Missing:
        "The Java class that gets tokens.";
    "sasl.oauthbearer.jwt.validator.class", Class, Is("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"), Class { own: TOKEN_VALIDATORS, instead: "Remove the key, and set sasl.oauthbearer.jwks.endpoint.url, sasl.oauthbearer.expected.audience and sasl.oauthbearer.expected.issuer" }, Medium, ReadOnly, Guard:
        "The Java class that checks tokens.";
    "sasl.oauthbearer.scope", String, Null, Any, Medium, ReadOnly, Works:
        "The scope that is asked for.";
    "sasl.oauthbearer.scope.claim.name", String, Is("scope"), Any, Low, ReadOnly, Works:
        "The name of the claim that holds the scope.";
    "sasl.oauthbearer.sub.claim.name", String, Is("sub"), Any, Low, ReadOnly, Works:
        "The name of the claim that holds the user.";
    "sasl.oauthbearer.token.endpoint.url", String, Null, Any, Medium, ReadOnly, Works:
        "The address from which the client gets tokens.";
    "sasl.server.callback.handler.class", Class, Null, Class { own: SERVER_HANDLERS, instead: "For PLAIN, name the users in sasl.jaas.config. Other ways to log in are SCRAM-SHA-512 and OAUTHBEARER" }, Medium, ReadOnly, Guard:
        "The Java class for the server's side of SASL.";
    "sasl.server.max.receive.size", Int, Is("524288"), Any, Medium, ReadOnly, Works:
        "The maximum size of a SASL message.";
    "ssl.allow.dn.changes", Boolean, Is("false"), Any, Low, ReadOnly, Works:
        "Whether a new certificate may have another distinguished name.";
    "ssl.allow.san.changes", Boolean, Is("false"), Any, Low, ReadOnly, Works:
        "Whether a new certificate may have other alternative names.";
    "ssl.cipher.suites", List, Is(""), LIST, Medium, PerBroker, Works:
        "The cipher suites that TLS may use.";
    "ssl.client.auth", String, Is("none"), OneOf(&["required", "requested", "none"]), Medium, PerBroker, Works:
        "Whether clients must show a certificate. For a listener with SASL, it needs the prefix listener.name.X.";
    "ssl.enabled.protocols", List, Is("TLSv1.2,TLSv1.3"), LIST, Medium, PerBroker, Works:
        "The versions of TLS that are offered.";
    "ssl.endpoint.identification.algorithm", String, Is("https"), Any, Low, PerBroker, Works:
        "How this node checks the host name in another's certificate.";
    "ssl.engine.factory.class", Class, Null, Class { own: &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"], instead: "Remove the key, and name key and certificates by ssl.keystore.location" }, Low, PerBroker, Guard:
        "The Java class that makes TLS engines.";
    "ssl.key.password", Password, Null, Any, Medium, PerBroker, Works:
        "The password of the private key.";
    "ssl.keymanager.algorithm", String, Is("SunX509"), Any, Medium, PerBroker, Moot:
        "The key manager of the Java machine.";
    "ssl.keystore.certificate.chain", Password, Null, Any, Medium, PerBroker, Works:
        "The certificate chain, as PEM text.";
    "ssl.keystore.key", Password, Null, Any, Medium, PerBroker, Works:
        "The private key, as PEM text.";
    "ssl.keystore.location", String, Null, Any, Medium, PerBroker, Works:
        "The file with the private key and certificate.";
    "ssl.keystore.password", Password, Null, Any, Medium, PerBroker, Works:
        "The password of ssl.keystore.location.";
    "ssl.keystore.type", String, Is("JKS"), Any, Medium, PerBroker, Works:
        "The format of ssl.keystore.location.";
    "ssl.principal.mapping.rules", String, Is("DEFAULT"), Any, Low, ReadOnly, Works:
        "How a certificate's distinguished name becomes a user's name.";
    "ssl.protocol", String, Is("TLSv1.3"), Any, Medium, PerBroker, Works:
        "The version of TLS to make a context with.";
    "ssl.provider", String, Null, Any, Medium, PerBroker, Works:
        "The Java provider of TLS.";
    "ssl.secure.random.implementation", String, Null, Any, Low, PerBroker, Moot:
        "The random number generator of the Java machine.";
    "ssl.trustmanager.algorithm", String, Is("PKIX"), Any, Medium, PerBroker, Moot:
        "The trust manager of the Java machine.";
    "ssl.truststore.certificates", Password, Null, Any, Medium, PerBroker, Works:
        "The trusted certificates, as PEM text.";
    "ssl.truststore.location", String, Null, Any, Medium, PerBroker, Works:
        "The file with the certificates to trust.";
    "ssl.truststore.password", Password, Null, Any, Medium, PerBroker, Works:
        "The password of ssl.truststore.location.";
    "ssl.truststore.type", String, Is("JKS"), Any, Medium, PerBroker, Works:
        "The format of ssl.truststore.location.";
};
