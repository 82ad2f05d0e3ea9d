//! CreateDelegationToken v0-3, RenewDelegationToken v0-2, ExpireDelegationToken v0-2 and DescribeDelegationToken v0-3 (KIP-48, KIP-373).

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::{RequestContext, Scope};
use crate::api::request::decision::decided;
use crate::api::request::login::Login;
use crate::api::request::passed_on;
use crate::cluster::decide::tokens;
use crate::config::listener::SecurityProtocol;
use crate::config::meta_properties::random_id_text;
use crate::security::acl::Operation;
use crate::security::delegation_token::{DelegationToken, TokenSecret};
use crate::security::principal::{Principal, USER};

/// For a refusal, where there is no time to tell.
const NO_TIME: i64 = -1;

pub async fn create(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let requester = requester(context);
    let owner = match (&request.owner_principal_type, &request.owner_principal_name) {
        (kind, Some(name)) if !name.is_empty() => Principal::from_parts(kind.as_deref().unwrap_or_default(), name),
        _ => Principal::clone(&requester),
    };
    let answer = |error: Option<ResponseError>, time_ms: i64| {
        let response = CreateDelegationTokenResponse::default()
            .with_error_code(error.map_or(0, |error| error.code()))
            .with_principal_type(text(&owner.kind))
            .with_principal_name(text(&owner.name))
            .with_issue_timestamp_ms(time_ms)
            .with_expiry_timestamp_ms(time_ms)
            .with_max_timestamp_ms(time_ms);
        if context.api_version < 3 {
            return response;
        }
        response
            .with_token_requester_principal_type(text(&requester.kind))
            .with_token_requester_principal_name(text(&requester.name))
    };
    let access = Access::of(broker, context);
    let is_for_other = owner != *requester;
    let may_create = |owner: &Principal| access.allows(Operation::CreateTokens, Resource::User(&owner.to_string()));
    // A token logs in as the user of its owner's name, whatever the type.
    let may_create_for_login = || *owner.kind == *USER || may_create(&Principal::user(Arc::clone(&owner.name)));
    let refused = if !may_ask(broker, context) {
        Some(ResponseError::DelegationTokenRequestNotAllowed)
    } else if is_for_other && !(may_create(&owner) && may_create_for_login()) {
        Some(ResponseError::DelegationTokenAuthorizationFailed)
    } else if request.renewers.iter().any(|renewer| renewer.principal_type.as_str() != USER) {
        Some(ResponseError::InvalidPrincipalType)
    } else {
        None
    };
    if refused.is_some() {
        return answer(refused, NO_TIME);
    }
    if let Some(response) = passed_on::by_leader(broker, context, &request).await {
        return response;
    }
    let Some(secret) = broker.token_secret.clone() else {
        return answer(Some(ResponseError::DelegationTokenAuthDisabled), 0);
    };
    let config = broker.config();
    let now_ms = broker.clock.wall_ms();
    let longest_ms = config.delegation_token_max_lifetime_ms;
    let life_ms = if request.max_lifetime_ms > 0 { request.max_lifetime_ms.min(longest_ms) } else { longest_ms };
    let latest_expiry_ms = now_ms.saturating_add(life_ms);
    let expires_at_ms = now_ms.saturating_add(config.delegation_token_expiry_time_ms).min(latest_expiry_ms);
    let id: Arc<str> = random_id_text().into();
    let hmac = secret.hmac(&id);
    let renewers = request.renewers.iter().map(|renewer| Principal::user(renewer.principal_name.as_str())).collect();
    let (of, by) = (owner.clone(), Principal::clone(&requester));
    // Hashing takes some milliseconds, in which this thread could serve others.
    let made = tokio::task::spawn_blocking(move || DelegationToken {
        credentials: secret.credentials(&id),
        id,
        owner: of,
        requester: by,
        renewers,
        issued_at_ms: now_ms,
        expires_at_ms,
        latest_expiry_ms,
    });
    let Ok(token) = made.await else { return answer(Some(ResponseError::UnknownServerError), 0) };
    let id = text(&token.id);
    match decided(broker, move |_| tokens::create(token)).await {
        Ok(()) => answer(None, now_ms)
            .with_expiry_timestamp_ms(expires_at_ms)
            .with_max_timestamp_ms(latest_expiry_ms)
            .with_token_id(id)
            .with_hmac(hmac.into()),
        Err(error) => answer(Some(error.error), 0),
    }
}

pub async fn renew(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: RenewDelegationTokenRequest,
) -> RenewDelegationTokenResponse {
    let answer = |error: Option<ResponseError>, time_ms: i64| {
        let code = error.map_or(0, |error| error.code());
        RenewDelegationTokenResponse::default().with_error_code(code).with_expiry_timestamp_ms(time_ms)
    };
    if !may_ask(broker, context) {
        return answer(Some(ResponseError::DelegationTokenRequestNotAllowed), NO_TIME);
    }
    if let Some(response) = passed_on::by_leader(broker, context, &request).await {
        return response;
    }
    let usual_ms = broker.config().delegation_token_expiry_time_ms;
    let life_ms = if request.renew_period_ms > 0 { request.renew_period_ms.min(usual_ms) } else { usual_ms };
    match move_expiry(broker, context, &request.hmac, Some(life_ms), true).await {
        Ok(expires_at_ms) => answer(None, expires_at_ms),
        Err(error) => answer(Some(error), 0),
    }
}

pub async fn expire(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ExpireDelegationTokenRequest,
) -> ExpireDelegationTokenResponse {
    let answer = |error: Option<ResponseError>, time_ms: i64| {
        let code = error.map_or(0, |error| error.code());
        ExpireDelegationTokenResponse::default().with_error_code(code).with_expiry_timestamp_ms(time_ms)
    };
    if !may_ask(broker, context) {
        return answer(Some(ResponseError::DelegationTokenRequestNotAllowed), NO_TIME);
    }
    if let Some(response) = passed_on::by_leader(broker, context, &request).await {
        return response;
    }
    let life_ms = (request.expiry_time_period_ms >= 0).then_some(request.expiry_time_period_ms);
    match move_expiry(broker, context, &request.hmac, life_ms, false).await {
        Ok(expires_at_ms) => answer(None, expires_at_ms),
        Err(error) => answer(Some(error), 0),
    }
}

/// Lets a token live for this time from now on. `None`: it ends.
async fn move_expiry(
    broker: &Arc<Broker>,
    context: &RequestContext,
    hmac: &[u8],
    life_ms: Option<i64>,
    is_renewal: bool,
) -> Result<i64, ResponseError> {
    let secret = broker.token_secret.as_ref().ok_or(ResponseError::DelegationTokenAuthDisabled)?;
    let image = broker.cluster.image();
    let token = image.delegation_tokens().find(|token| secret.fits(&token.id, hmac));
    let id = Arc::clone(&token.ok_or(ResponseError::DelegationTokenNotFound)?.id);
    let (principal, now_ms) = (requester(context), broker.clock.wall_ms());
    let at_ms = life_ms.map(|life_ms| now_ms.saturating_add(life_ms));
    decided(broker, move |image| tokens::expire_at(image, &id, &principal, at_ms, now_ms, is_renewal))
        .await
        .map_err(|error| error.error)?
}

pub async fn describe(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    let refused = |error: ResponseError| DescribeDelegationTokenResponse::default().with_error_code(error.code());
    if !may_ask(broker, context) {
        return refused(ResponseError::DelegationTokenRequestNotAllowed);
    }
    let Some(secret) = &broker.token_secret else { return refused(ResponseError::DelegationTokenAuthDisabled) };
    let (requester, access) = (requester(context), Access::of(broker, context));
    let owners: Option<Vec<Principal>> = request.owners.map(|owners| {
        let principal =
            |kind: &StrBytes, name: &StrBytes| Principal { kind: kind.as_str().into(), name: name.as_str().into() };
        owners.iter().map(|owner| principal(&owner.principal_type, &owner.principal_name)).collect()
    });
    let is_shown = |token: &DelegationToken| {
        owners.as_ref().is_none_or(|owners| owners.iter().any(|owner| token.concerns(owner)))
            && (token.concerns(&requester)
                || access.shows(Operation::Describe, Resource::DelegationToken(&token.id))
                || access.shows(Operation::DescribeTokens, Resource::User(&token.owner.to_string())))
    };
    let image = broker.cluster.image();
    let shown = image.delegation_tokens().filter(|token| is_shown(token));
    let tokens = shown.map(|token| described(token, secret, context.api_version)).collect();
    DescribeDelegationTokenResponse::default().with_tokens(tokens)
}

fn described(token: &DelegationToken, secret: &TokenSecret, api_version: i16) -> DescribedDelegationToken {
    let renewers = token.renewers.iter().map(|renewer| {
        DescribedDelegationTokenRenewer::default()
            .with_principal_type(text(&renewer.kind))
            .with_principal_name(text(&renewer.name))
    });
    let described = DescribedDelegationToken::default()
        .with_principal_type(text(&token.owner.kind))
        .with_principal_name(text(&token.owner.name))
        .with_issue_timestamp(token.issued_at_ms)
        .with_expiry_timestamp(token.expires_at_ms)
        .with_max_timestamp(token.latest_expiry_ms)
        .with_token_id(text(&token.id))
        .with_hmac(Bytes::from(secret.hmac(&token.id)))
        .with_renewers(renewers.collect());
    if api_version < 3 {
        return described;
    }
    described
        .with_token_requester_principal_type(text(&token.requester.kind))
        .with_token_requester_principal_name(text(&token.requester.name))
}

fn requester(context: &RequestContext) -> Arc<Principal> {
    context.principal.clone().unwrap_or_else(Principal::anonymous)
}

/// Only somebody whom the broker knows for sure may have tokens, and nobody makes a token with a token.
fn may_ask(broker: &Broker, context: &RequestContext) -> bool {
    if context.scope == Scope::Node {
        // The node that has passed the request on has looked.
        return true;
    }
    let connection = &context.connection;
    match broker.config().listeners.get(&connection.listener).map(|listener| listener.protocol) {
        Some(SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl) => {
            !connection.login().is_some_and(Login::is_by_token)
        }
        Some(SecurityProtocol::Ssl) => connection.principal() != Principal::anonymous(),
        Some(SecurityProtocol::Plaintext) | None => false,
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
