//! `kafka-delegation-tokens`: creates, renews, ends and shows delegation tokens (KIP-48).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};

use crate::client::admin::text;
use crate::client::{Client, ServerError, To};
use crate::common::connect::{self, COMMAND_CONFIG};
use crate::common::times::format_local;
use crate::grammar::options::{Grammar, Kind, Opt, Parsed};
use crate::security::principal::Principal;
use crate::{FAILED, Fault, Terminal, Tool, block_on};

const BOOTSTRAP_SERVER: Opt = Opt::value(
    "bootstrap-server",
    "String",
    Kind::Text,
    "One or more brokers of the cluster, as HOST:PORT, separated by commas. Their listener must have SASL, or TLS with client certificates.",
);
const CREATE: Opt = Opt::flag("create", "Create a token.");
const RENEW: Opt = Opt::flag("renew", "Let a token live longer.");
const EXPIRE: Opt = Opt::flag("expire", "Let a token expire earlier, or now.");
const DESCRIBE: Opt = Opt::flag("describe", "Show tokens: your own, and others that you may see.");
const OWNER: Opt = Opt::optional(
    "owner-principal",
    "String",
    Kind::Text,
    "Whom the token stands for, as User:NAME. With --describe: whose tokens to show.",
);
const RENEWER: Opt = Opt::optional(
    "renewer-principal",
    "String",
    Kind::Text,
    "Who may renew the token besides its owner, as User:NAME. May be repeated.",
);
const MAX_LIFE: Opt = Opt::optional(
    "max-life-time-period",
    "Long",
    Kind::Integer,
    "The longest life of the token in milliseconds. -1: the broker's delegation.token.max.lifetime.ms.",
);
const RENEW_PERIOD: Opt = Opt::optional(
    "renew-time-period",
    "Long",
    Kind::Integer,
    "How long the token lives from now on, in milliseconds. -1: the broker's delegation.token.expiry.time.ms.",
);
const EXPIRY_PERIOD: Opt = Opt::optional(
    "expiry-time-period",
    "Long",
    Kind::Integer,
    "How long the token lives from now on, in milliseconds. -1: it ends now.",
);
const HMAC: Opt = Opt::optional("hmac", "String", Kind::Text, "The token's password, as --create has shown it.");

pub(crate) static TOOL: Tool = Tool {
    name: "kafka-delegation-tokens",
    about: "This tool helps to create, renew, expire, or describe delegation tokens.",
    grammar: Grammar::Jopt(&[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        CREATE,
        RENEW,
        EXPIRE,
        DESCRIBE,
        OWNER,
        RENEWER,
        MAX_LIFE,
        RENEW_PERIOD,
        EXPIRY_PERIOD,
        HMAC,
    ]),
    run,
};

fn run(parsed: &Parsed, terminal: &mut Terminal) -> Result<u8, Fault> {
    let actions = [CREATE, RENEW, EXPIRE, DESCRIBE].into_iter().filter(|action| parsed.has(*action)).count();
    if actions != 1 {
        return Err(Fault::usage("Command must include exactly one action: --create, --renew, --expire or --describe"));
    }
    parsed.check_required(&[BOOTSTRAP_SERVER, COMMAND_CONFIG])?;
    for (action, needed, useless) in [
        (CREATE, &[MAX_LIFE][..], &[HMAC, RENEW_PERIOD, EXPIRY_PERIOD][..]),
        (RENEW, &[HMAC, RENEW_PERIOD], &[RENEWER, MAX_LIFE, EXPIRY_PERIOD, OWNER]),
        (EXPIRE, &[HMAC, EXPIRY_PERIOD], &[RENEW, MAX_LIFE, RENEW_PERIOD, OWNER]),
        (DESCRIBE, &[], &[RENEW_PERIOD, MAX_LIFE, HMAC, EXPIRY_PERIOD]),
    ] {
        if parsed.has(action) {
            parsed.check_required(needed)?;
            parsed.check_invalid(action, useless)?;
        }
    }
    let mut properties = connect::properties(parsed, COMMAND_CONFIG)?;
    properties.set("bootstrap.servers", parsed.value(BOOTSTRAP_SERVER)?.unwrap_or_default());
    properties.set_default("client.id", "adminclient-1");
    let client = connect::client(&properties, terminal)?;
    let (call, done) = if parsed.has(CREATE) {
        ("createDelegationToken", create(parsed, &client, terminal))
    } else if parsed.has(RENEW) {
        ("renewDelegationToken", renew(parsed, &client, terminal))
    } else if parsed.has(EXPIRE) {
        ("expireDelegationToken", expire(parsed, &client, terminal))
    } else {
        ("describeDelegationToken", describe(parsed, &client, terminal))
    };
    match done {
        Ok(()) => Ok(0),
        Err(fault) => {
            terminal.error(fault.message_as_cause(call));
            Ok(FAILED)
        }
    }
}

/// A token as the tool shows it.
struct Shown {
    id: String,
    hmac: Bytes,
    owner: Principal,
    requester: Principal,
    renewers: Vec<Principal>,
    /// Issue, expiry, and latest possible expiry.
    times_ms: [i64; 3],
}

fn principals(parsed: &Parsed, option: Opt) -> Result<Vec<Principal>, Fault> {
    let parse = |given: &str| {
        let wrong = || format!("expected a string in format principalType:principalName but got {given}");
        Principal::parse(given).ok_or_else(|| Fault::thrown(wrong()))
    };
    parsed.all(option).into_iter().map(|given| parse(given.trim())).collect()
}

/// As Java writes a list.
fn listed(principals: &[Principal]) -> String {
    let names: Vec<String> = principals.iter().map(ToString::to_string).collect();
    format!("[{}]", names.join(", "))
}

fn date(time_ms: i64) -> Result<String, Fault> {
    format_local("yyyy-MM-dd'T'HH:mm", time_ms).map_err(Fault::thrown)
}

fn show(tokens: &[Shown], terminal: &mut Terminal) -> Result<(), Fault> {
    let mut line = |cells: [&str; 8]| {
        let [id, hmac, owner, requester, renewers, issued, expires, latest] = cells;
        terminal.line(format_args!(
            "\n{id:<15} {hmac:<30} {owner:<15} {requester:<15} {renewers:<25} {issued:<15} {expires:<15} {latest:<15}"
        ));
    };
    line(["TOKENID", "HMAC", "OWNER", "REQUESTER", "RENEWERS", "ISSUEDATE", "EXPIRYDATE", "MAXDATE"]);
    for token in tokens {
        let [issued, expires, latest] = token.times_ms.map(date);
        line([
            &token.id,
            &STANDARD.encode(&token.hmac),
            &token.owner.to_string(),
            &token.requester.to_string(),
            &listed(&token.renewers),
            &issued?,
            &expires?,
            &latest?,
        ]);
    }
    Ok(())
}

fn create(parsed: &Parsed, client: &Client, terminal: &mut Terminal) -> Result<(), Fault> {
    let (renewers, owners) = (principals(parsed, RENEWER)?, principals(parsed, OWNER)?);
    let life_ms = parsed.number::<i64>(MAX_LIFE)?.unwrap_or(-1);
    terminal.line(format_args!(
        "Calling create token operation with renewers :{} , max-life-time-period :{life_ms}",
        listed(&renewers)
    ));
    let creatable = renewers.iter().map(|renewer| {
        CreatableRenewers::default().with_principal_type(text(&*renewer.kind)).with_principal_name(text(&*renewer.name))
    });
    let owner = owners.into_iter().next();
    let request = CreateDelegationTokenRequest::default()
        .with_owner_principal_type(owner.as_ref().map(|owner| text(&*owner.kind)))
        .with_owner_principal_name(owner.as_ref().map(|owner| text(&*owner.name)))
        .with_renewers(creatable.collect())
        .with_max_lifetime_ms(life_ms);
    let answer = block_on(async { Ok(client.send(&To::Any, &request).await?) })?;
    ServerError::check(answer.error_code, None)?;
    terminal.line(format_args!("Created delegation token with tokenId : {}", answer.token_id.as_str()));
    let token = Shown {
        id: answer.token_id.to_string(),
        hmac: answer.hmac,
        owner: principal(&answer.principal_type, &answer.principal_name),
        requester: principal(&answer.token_requester_principal_type, &answer.token_requester_principal_name),
        renewers,
        times_ms: [answer.issue_timestamp_ms, answer.expiry_timestamp_ms, answer.max_timestamp_ms],
    };
    show(&[token], terminal)
}

fn principal(kind: &str, name: &str) -> Principal {
    Principal { kind: kind.into(), name: name.into() }
}

fn hmac(parsed: &Parsed) -> Result<(&str, Bytes), Fault> {
    let given = parsed.value(HMAC)?.unwrap_or_default();
    let bytes = STANDARD.decode(given).map_err(|_| Fault::thrown("The value of --hmac is no base64"))?;
    Ok((given, bytes.into()))
}

fn renew(parsed: &Parsed, client: &Client, terminal: &mut Terminal) -> Result<(), Fault> {
    let ((given, hmac), life_ms) = (hmac(parsed)?, parsed.number::<i64>(RENEW_PERIOD)?.unwrap_or(-1));
    terminal.line(format_args!("Calling renew token operation with hmac :{given} , renew-time-period :{life_ms}"));
    let request = RenewDelegationTokenRequest::default().with_hmac(hmac).with_renew_period_ms(life_ms);
    let answer = block_on(async { Ok(client.send(&To::Any, &request).await?) })?;
    ServerError::check(answer.error_code, None)?;
    terminal.print(format!("Completed renew operation. New expiry date : {}", date(answer.expiry_timestamp_ms)?));
    Ok(())
}

fn expire(parsed: &Parsed, client: &Client, terminal: &mut Terminal) -> Result<(), Fault> {
    let ((given, hmac), life_ms) = (hmac(parsed)?, parsed.number::<i64>(EXPIRY_PERIOD)?.unwrap_or(-1));
    terminal.line(format_args!("Calling expire token operation with hmac :{given} , expire-time-period :{life_ms}"));
    let request = ExpireDelegationTokenRequest::default().with_hmac(hmac).with_expiry_time_period_ms(life_ms);
    let answer = block_on(async { Ok(client.send(&To::Any, &request).await?) })?;
    ServerError::check(answer.error_code, None)?;
    terminal.print(format!("Completed expire operation. New expiry date : {}", date(answer.expiry_timestamp_ms)?));
    Ok(())
}

fn describe(parsed: &Parsed, client: &Client, terminal: &mut Terminal) -> Result<(), Fault> {
    let owners = principals(parsed, OWNER)?;
    match owners.is_empty() {
        true => terminal.line("Calling describe token operation for current user."),
        false => terminal.line(format_args!("Calling describe token operation for owners: {}", listed(&owners))),
    }
    let asked = owners.iter().map(|owner| {
        DescribeDelegationTokenOwner::default()
            .with_principal_type(text(&*owner.kind))
            .with_principal_name(text(&*owner.name))
    });
    let asked = (!owners.is_empty()).then(|| asked.collect());
    let request = DescribeDelegationTokenRequest::default().with_owners(asked);
    let answer = block_on(async { Ok(client.send(&To::Any, &request).await?) })?;
    ServerError::check(answer.error_code, None)?;
    terminal.print(format!("Total number of tokens : {}", answer.tokens.len()));
    let tokens = answer.tokens.into_iter().map(|token| Shown {
        id: token.token_id.to_string(),
        hmac: token.hmac,
        owner: principal(&token.principal_type, &token.principal_name),
        requester: principal(&token.token_requester_principal_type, &token.token_requester_principal_name),
        renewers: token
            .renewers
            .iter()
            .map(|renewer| principal(&renewer.principal_type, &renewer.principal_name))
            .collect(),
        times_ms: [token.issue_timestamp, token.expiry_timestamp, token.max_timestamp],
    });
    show(&tokens.collect::<Vec<_>>(), terminal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::outcome;

    #[test]
    fn a_negative_number_is_a_value() {
        let (code, _, err) = outcome(&TOOL, &["--create", "--max-life-time-period", "-1"]);
        assert!(code == 1 && err.contains("bootstrap-server") && !err.contains("recognized"), "{err}");
    }
}
