//! The options of `ottla serve` that stand for many settings, and the variables that containers have in their place.

use clap::Args;
use std::path::Path;

use super::join::Given;
use super::secure;
use crate::client::Address;
use crate::client::address::parse_list;
use crate::config::ConfigError;

const CLUSTER_VARIABLE: &str = "OTTLA_CLUSTER";
const TOKEN_VARIABLE: &str = "OTTLA_TOKEN";

#[derive(Args, Debug, Default)]
pub(super) struct Switches {
    /// Be the first node of a cluster that others can join, and that balances itself. A broker keeps its records.
    #[arg(long)]
    pub cluster: bool,
    /// Join a cluster. Name any of its brokers. If it runs with --secure, name a copy of a node's file secure/token, or - for standard input.
    #[arg(long, value_name = "host:port|file")]
    pub join: Option<String>,
    /// Let in only clients with a password, over TLS. Makes everything that this needs.
    #[arg(long)]
    pub secure: bool,
    /// As --secure, with the passwords of this token: from `ottla token`, or a copy of a node's secure/token.
    #[arg(long, value_name = "file")]
    pub token: Option<String>,
}

/// What options and variables ask for together.
#[derive(Debug)]
pub(super) struct Wanted {
    pub is_cluster: bool,
    /// Whom to ask for the cluster.
    pub seeds: Vec<Address>,
    pub is_secure: bool,
    pub token: Option<Given>,
    /// Whether the token was behind `--join`, and so must name a cluster.
    pub joins_by_token: bool,
}

impl Wanted {
    /// Whether the start adds listeners and more to the settings.
    pub fn completes_settings(&self) -> bool {
        self.is_secure || self.is_cluster || !self.seeds.is_empty()
    }
}

impl Switches {
    /// A mistake in the variables must not start an open broker.
    pub fn or_variables(self, environment: &[(String, String)]) -> Result<Wanted, ConfigError> {
        let given = |argument: Option<String>, name: &str| {
            argument.map(Given::Argument).or_else(|| Some(Given::Variable(variable(environment, name)?.to_owned())))
        };
        let join = given(self.join, secure::JOIN_VARIABLE);
        let token = given(self.token, TOKEN_VARIABLE);
        let seeds = join.as_ref().and_then(addresses).unwrap_or_default();
        let join_token = join.filter(|_| seeds.is_empty());
        if token.is_some() && join_token.is_some() {
            return Err(ConfigError::Relation("beside a token, --join and OTTLA_JOIN take HOST:PORT".into()));
        }

        let insists = self.secure || token.is_some() || matches!(join_token, Some(Given::Argument(_)));
        Ok(Wanted {
            is_cluster: is_on(environment, CLUSTER_VARIABLE)?.unwrap_or(false) || self.cluster,
            seeds,
            is_secure: is_on(environment, secure::SECURE_VARIABLE)?.unwrap_or(join_token.is_some()) || insists,
            joins_by_token: join_token.is_some(),
            token: token.or(join_token),
        })
    }
}

/// `None` for all that may be a token or the name of its file, also of a missing one.
fn addresses(given: &Given) -> Option<Vec<Address>> {
    let (Given::Argument(value) | Given::Variable(value)) = given;
    parse_list("--join", value).ok().filter(|_| !Path::new(value).exists())
}

fn variable<'a>(environment: &'a [(String, String)], wanted: &str) -> Option<&'a str> {
    let (_, value) = environment.iter().find(|(name, _)| name == wanted)?;
    Some(value.trim()).filter(|value| !value.is_empty())
}

fn is_on(environment: &[(String, String)], name: &str) -> Result<Option<bool>, ConfigError> {
    match variable(environment, name).map(str::to_lowercase).as_deref() {
        None => Ok(None),
        Some("true" | "yes" | "on" | "1") => Ok(Some(true)),
        Some("false" | "no" | "off" | "0") => Ok(Some(false)),
        Some(value) => Err(ConfigError::Variable {
            variable: name.into(),
            value: value.into(),
            reason: "must be true or false".into(),
        }),
    }
}
