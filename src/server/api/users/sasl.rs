//! SaslHandshake v0-1 and SaslAuthenticate v0-2 (KIP-43, KIP-152, KIP-368).
//!
//! A client that expects SASL on a listener without it learns its mistake at once; if the connection were closed, it would
//! try again until its time is up.

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::{Encodable, Message, StrBytes};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::time::sleep;
use uuid::Uuid;

use crate::api::Broker;
use crate::api::request::body::decode;
use crate::api::request::context::{CloseReason, Connection, Outcome, Reply, RequestContext};
use crate::api::request::login::{Answer, Login};
use crate::api::request::reply::{Refusals, reply};
use crate::protocol::header::{self, RequestHeader};
use crate::protocol::refusal::{self, Refusal};
use crate::protocol::schema;
use crate::security::sasl::{Mechanism, ScramHash, ScramUser, Users};

/// A longer request in the middle of a login gets no answer. The answer repeats each item, so a stranger could take much memory.
const MAX_INTERRUPTION_BYTES: usize = 8 * 1024;

pub async fn handshake(broker: Arc<Broker>, context: RequestContext, body: BytesMut) -> Outcome {
    let request: SaslHandshakeRequest = decode(&context, body)?;
    let wanted = request.mechanism.as_str();
    let Some(login) = context.connection.login() else {
        let listener = &context.connection.listener;
        let message = format!("listener {listener} has no SASL; set security.protocol=PLAINTEXT in the client");
        context.refused(ResponseError::IllegalSaslState, wanted, &message);
        return answer(&broker, &context, &refused(ResponseError::IllegalSaslState));
    };
    let enabled = login.rules.sasl.mechanisms();
    let names = || enabled.iter().map(|mechanism| StrBytes::from_static_str(mechanism.name())).collect::<Vec<_>>();
    let Some(mechanism) = Mechanism::parse(wanted).ok().filter(|mechanism| enabled.contains(mechanism)) else {
        let why = format!(
            "listener {} has the SASL mechanisms {}",
            context.connection.listener,
            names().iter().map(StrBytes::as_str).collect::<Vec<_>>().join(", ")
        );
        let response = refused(ResponseError::UnsupportedSaslMechanism).with_mechanisms(names());
        return last(&broker, &context, login, &response, why).await;
    };
    match login.begin(mechanism, context.api_version == 0) {
        Ok(()) => answer(&broker, &context, &SaslHandshakeResponse::default().with_mechanisms(names())),
        Err(None) => answer(&broker, &context, &refused(ResponseError::IllegalSaslState)),
        Err(Some(why)) => Err(CloseReason::LoginFailed(why)),
    }
}

fn refused(error: ResponseError) -> SaslHandshakeResponse {
    SaslHandshakeResponse::default().with_error_code(error.code())
}

pub async fn authenticate(broker: Arc<Broker>, context: RequestContext, body: BytesMut) -> Outcome {
    let request: SaslAuthenticateRequest = decode(&context, body)?;
    let connection = &context.connection;
    let Some(login) = connection.login().filter(|login| !login.is_idle()) else {
        let error = ResponseError::IllegalSaslState.code();
        let message = StrBytes::from_static_str("SaslAuthenticate request received after successful authentication");
        let response = SaslAuthenticateResponse::default().with_error_code(error).with_error_message(Some(message));
        return answer(&broker, &context, &response);
    };
    match login.take(connection, &request.auth_bytes, &KnownUsers(&broker), broker.clock.wall_ms()) {
        Answer::Continue(token) => {
            answer(&broker, &context, &SaslAuthenticateResponse::default().with_auth_bytes(token.into()))
        }
        Answer::Done { token, lifetime } => {
            let lifetime_ms = lifetime.map_or(0, |lifetime| i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX));
            let response = SaslAuthenticateResponse::default().with_auth_bytes(token.into());
            let response =
                if context.api_version >= 1 { response.with_session_lifetime_ms(lifetime_ms) } else { response };
            answer(&broker, &context, &response)
        }
        Answer::Refused { why, message } => {
            let response = SaslAuthenticateResponse::default()
                .with_error_code(ResponseError::SaslAuthenticationFailed.code())
                .with_error_message(Some(StrBytes::from_string(message)));
            last(&broker, &context, login, &response, why).await
        }
    }
}

/// Takes a token that has no request around it (SaslHandshake v0). A failure only closes the connection.
pub async fn bare_token(broker: Arc<Broker>, connection: Arc<Connection>, token: BytesMut) -> Outcome {
    let Some(login) = connection.login() else { return Ok(None) };
    match login.take(&connection, &token, &KnownUsers(&broker), broker.clock.wall_ms()) {
        Answer::Continue(token) | Answer::Done { token, .. } => {
            Ok(Some(Reply::new(vec![Bytes::from(token).into()], Default::default())))
        }
        Answer::Refused { why, .. } => {
            sleep(login.rules.failure_delay).await;
            Err(CloseReason::LoginFailed(why))
        }
    }
}

/// Answers a request that comes in place of SaslAuthenticate with ILLEGAL_SASL_STATE, and ends the connection.
pub async fn interrupted(delay: Duration, request: RequestHeader, body: BytesMut) -> Outcome {
    sleep(delay).await;
    let reason = CloseReason::LoginInterrupted(request.api_key);
    match illegal_state(&request, &body) {
        Some(bytes) => {
            Ok(Some(Reply { ends: Some(reason), ..Reply::new(vec![bytes.freeze().into()], Default::default()) }))
        }
        None => Err(reason),
    }
}

fn illegal_state(request: &RequestHeader, body: &[u8]) -> Option<BytesMut> {
    let (api_key, version) = (request.api_key, request.api_version);
    let (asked, answered) = (schema::request(api_key)?, schema::response(api_key)?);
    if !asked.has(version) || body.len() > MAX_INTERRUPTION_BYTES {
        return None;
    }
    let has_own_error = answered.fields.iter().any(|field| field.name == "errorCode" && field.is_in(version));
    let refusal = Refusal {
        error_code: ResponseError::IllegalSaslState.code(),
        message: "The login is not complete: send SaslAuthenticate.",
        repeats: !has_own_error || api_key == schema::ApiKey::Metadata as i16,
    };
    let mut out = BytesMut::new();
    header::put_response(&mut out, api_key, version, request.correlation_id);
    refusal::write(asked, answered, (version, body), (version, &mut out), refusal).ok()?;
    Some(out)
}

fn answer<T: Encodable + Message>(broker: &Broker, context: &RequestContext, response: &T) -> Outcome {
    reply(broker, context, Refusals::Reported, response)
}

/// Answers after a pause, so that guessing takes time, and then ends the connection.
async fn last<T: Encodable + Message>(
    broker: &Broker,
    context: &RequestContext,
    login: &Login,
    response: &T,
    why: String,
) -> Outcome {
    sleep(login.rules.failure_delay).await;
    let reply = answer(broker, context, response)?;
    Ok(reply.map(|reply| Reply { ends: Some(CloseReason::LoginFailed(why)), ..reply }))
}

/// The users that the cluster's metadata has.
pub struct KnownUsers<'a>(pub &'a Broker);

impl Users for KnownUsers<'_> {
    fn scram(&self, hash: ScramHash, user: &str) -> Option<ScramUser> {
        let credential = self.0.cluster.scram_credential(user, hash)?;
        Some(ScramUser { credential, owner: None, expires_at_ms: None })
    }

    fn token(&self, hash: ScramHash, id: &str) -> Option<ScramUser> {
        let secret = self.0.token_secret.as_ref()?;
        self.0.cluster.image().delegation_token(id).map(|token| secret.scram_user(token, hash))
    }

    /// The id of the first broker's first log directory. It is random, it stays, and all nodes have it in their metadata. Who may
    /// ask for such ids (DescribeQuorum) may ask for the users, too.
    fn decoy_secret(&self) -> Vec<u8> {
        // Until a broker has registered.
        static OWN: LazyLock<Uuid> = LazyLock::new(Uuid::new_v4);
        let image = self.0.cluster.image();
        let first = image.brokers().min_by_key(|broker| broker.id);
        let directory = first.and_then(|broker| broker.log_dirs.iter().filter(|id| !id.is_nil()).min());
        directory.unwrap_or(&OWN).as_bytes().to_vec()
    }
}
