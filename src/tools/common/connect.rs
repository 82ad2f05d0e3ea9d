//! Options and functions of all tools that connect to a cluster.

use std::path::Path;

use crate::client::{Client, ClientProperties, Notice};
use crate::grammar::options::{Kind, Opt, Parsed};
use crate::{Fault, Terminal};
use std::sync::Arc;

pub const BOOTSTRAP_SERVER: Opt = Opt::value(
    "bootstrap-server",
    "server to connect to",
    Kind::Text,
    "One or more brokers of the cluster, as HOST:PORT, separated by commas.",
);

/// Kafka 4 has removed it, but init containers and scripts for older images still use it.
pub const BROKER_LIST: Opt =
    Opt::value("broker-list", "servers to connect to", Kind::Text, "The old name of --bootstrap-server.").hidden();

pub const COMMAND_CONFIG: Opt = Opt::value(
    "command-config",
    "config property file",
    Kind::File,
    "A properties file for the client (request.timeout.ms, client.id ...).",
);

/// [`COMMAND_CONFIG`] for tools that use argparse4j.
pub const ARGPARSE_COMMAND_CONFIG: Opt = Opt::value(
    "command-config",
    "COMMAND_CONFIG",
    Kind::File,
    "A properties file for the client (request.timeout.ms, client.id ...).",
);

/// Only Ottla has this option.
pub const OUTPUT: Opt =
    Opt::value("output", "format", Kind::Choice(&["text", "json"]), "The format of the result.").default("text").own();

/// # Errors
/// If the value is neither `text` nor `json`.
pub fn wants_json(parsed: &Parsed) -> Result<bool, Fault> {
    match parsed.value(OUTPUT)? {
        None | Some("text") => Ok(false),
        Some("json") => Ok(true),
        Some(other) => Err(Fault::thrown(format!("Invalid value {other} for --output: text and json are allowed"))),
    }
}

/// The value of `--bootstrap-server`, or of its old name.
///
/// # Errors
/// If the option was given more than once.
pub fn servers(parsed: &Parsed) -> Result<Option<&str>, Fault> {
    Ok(parsed.value(BOOTSTRAP_SERVER)?.or(parsed.value(BROKER_LIST)?))
}

/// The properties in the file that `option` names. Empty if the option was not given.
pub fn properties(parsed: &Parsed, option: Opt) -> Result<ClientProperties, Fault> {
    match parsed.value(option)? {
        Some(path) => Ok(ClientProperties::load(Path::new(path))?),
        None => Ok(ClientProperties::default()),
    }
}

/// Sets the bootstrap addresses, as `CommandLineUtils.initializeBootstrapProperties`.
///
/// # Errors
/// Kafka's messages if both or neither are given.
pub fn set_bootstrap(
    properties: &mut ClientProperties,
    servers: Option<&str>,
    controllers: Option<&str>,
) -> Result<(), Fault> {
    match (servers, controllers) {
        (Some(_), Some(_)) => {
            return Err(Fault::thrown("You cannot specify both --bootstrap-controller and --bootstrap-server."));
        }
        (Some(servers), None) => {
            properties.set("bootstrap.servers", servers);
            properties.remove("bootstrap.controllers");
        }
        (None, Some(controllers)) => {
            properties.set("bootstrap.controllers", controllers);
            properties.remove("bootstrap.servers");
        }
        (None, None) => {
            return Err(Fault::thrown("You must specify either --bootstrap-controller or --bootstrap-server."));
        }
    }
    Ok(())
}

/// Prints a client's notices to standard error.
pub fn notice() -> Notice {
    Arc::new(|text| eprintln!("WARN {text}"))
}

/// A client that prints its notices to standard error.
pub fn client(properties: &ClientProperties, terminal: &mut Terminal) -> Result<Client, Fault> {
    // Print earlier output before the client's notices.
    terminal.flush();
    match Client::new(properties) {
        Ok(client) => Ok(client.on_notice(notice())),
        // Kafka's message, followed by the reason, which Java prints further below.
        Err(error) => Err(Fault::thrown(format!("Failed to create new KafkaAdminClient\n{error}"))),
    }
}

/// As [`client`], for an admin tool with `--bootstrap-server` and `--command-config`.
pub fn admin(parsed: &Parsed, terminal: &mut Terminal) -> Result<Client, Fault> {
    let mut properties = properties(parsed, COMMAND_CONFIG)?;
    if let Some(servers) = parsed.value(BOOTSTRAP_SERVER)? {
        properties.set("bootstrap.servers", servers);
    }
    properties.set_default("client.id", "adminclient-1");
    client(&properties, terminal)
}
