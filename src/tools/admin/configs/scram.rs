//! `kafka-configs` for the SCRAM credentials of users (KIP-554). The broker never sees the password.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};

use crate::Fault;
use crate::client::admin::text;
use crate::client::{Client, ServerError, To};
use crate::security::sasl::scram::{MIN_ITERATIONS, ScramHash, new_salt};

/// The keys of `--add-config` and `--delete-config`.
pub(super) const KEYS: [&str; 2] = ["SCRAM-SHA-256", "SCRAM-SHA-512"];

fn hash(key: &str) -> Option<ScramHash> {
    ScramHash::ALL.into_iter().find(|hash| hash.mechanism().name() == key)
}

/// Iterations and password of `[iterations=8192,password=x]`, without the brackets.
fn parse(key: &str, value: &str) -> Result<(i32, String), Fault> {
    let wrong = || Fault::thrown(format!("Invalid credential property {}={value}", key.replace('-', "_")));
    let (iterations, rest) = match value.strip_prefix("iterations=").and_then(|rest| rest.split_once(',')) {
        Some((digits, rest)) if digits.bytes().all(|byte| byte.is_ascii_digit()) => {
            (digits.parse().map_err(|_| wrong())?, rest)
        }
        Some(_) => return Err(wrong()),
        None => (MIN_ITERATIONS, value),
    };
    let password = rest.strip_prefix("password=").ok_or_else(wrong)?;
    if iterations < MIN_ITERATIONS {
        return Err(Fault::thrown(format!(
            "Iterations {iterations} is less than the minimum {MIN_ITERATIONS} required for {key}"
        )));
    }
    Ok((iterations, password.to_owned()))
}

/// Sets and deletes credentials of one user.
///
/// # Errors
/// Kafka's messages, or the broker's error.
pub(super) async fn alter(
    client: &Client,
    user: &str,
    added: &[(String, String)],
    deleted: &[String],
) -> Result<(), Fault> {
    let mut upsertions = Vec::new();
    for (key, value) in added {
        let Some(hash) = hash(key) else { continue };
        let (iterations, password) = parse(key, value)?;
        if password.is_empty() {
            let message = "Password must not be empty".to_owned();
            return Err(ServerError { code: ResponseError::UnacceptableCredential, message }.into());
        }
        let salt = new_salt();
        let salted = hash.salted_password(&password, &salt, iterations);
        upsertions.push(
            ScramCredentialUpsertion::default()
                .with_name(text(user))
                .with_mechanism(hash.code())
                .with_iterations(iterations)
                .with_salt(salt.into())
                .with_salted_password(salted.into()),
        );
    }
    let deletions = deleted
        .iter()
        .filter_map(|key| hash(key))
        .map(|hash| ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(hash.code()));
    let request =
        AlterUserScramCredentialsRequest::default().with_deletions(deletions.collect()).with_upsertions(upsertions);
    let answer = client.send(&To::Controller, &request).await?;
    for result in answer.results {
        ServerError::check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_credential_is_read_as_kafka_does() {
        let read = |value: &str| parse("SCRAM-SHA-256", value).map_err(|fault| fault.message(""));
        assert_eq!(read("password=a,b=c"), Ok((4096, "a,b=c".to_owned())));
        assert_eq!(read("iterations=8192,password=x"), Ok((8192, "x".to_owned())));
        assert_eq!(read("password="), Ok((4096, String::new())));
        for wrong in ["x", "iterations=4096", "iterations=a,password=x", "iterations=99999999999,password=x"] {
            assert_eq!(read(wrong), Err(format!("Invalid credential property SCRAM_SHA_256={wrong}")));
        }
        assert!(read("iterations=1,password=x").unwrap_err().contains("less than the minimum 4096"));
    }
}
