//! `kafka-broker-api-versions`: the APIs and versions that each broker supports.

use kafka_protocol::messages::MetadataRequest;
use serde_json::json;

use crate::client::connection::Versions;
use crate::client::{Client, Node, To};
use crate::common::connect::{self, BOOTSTRAP_SERVER, COMMAND_CONFIG, OUTPUT};
use crate::grammar::options::{Grammar, Parsed};
use crate::protocol::schema::{self, ApiKey};
use crate::{Fault, Terminal, Tool, block_on};

pub(crate) static TOOL: Tool = Tool {
    name: "kafka-broker-api-versions",
    about: "Shows the APIs and versions that each broker supports.",
    grammar: Grammar::Jopt(&[COMMAND_CONFIG, BOOTSTRAP_SERVER, OUTPUT]),
    run,
};

fn run(parsed: &Parsed, terminal: &mut Terminal) -> Result<u8, Fault> {
    parsed.check_required(&[BOOTSTRAP_SERVER])?;
    let mut properties = connect::properties(parsed, COMMAND_CONFIG)?;
    properties.set("bootstrap.servers", parsed.value(BOOTSTRAP_SERVER)?.unwrap_or_default());
    properties.set("client.id", "admin-1");
    properties.set_default("request.timeout.ms", "5000");
    // Kafka's tool asks each bootstrap address only once.
    properties.set("default.api.timeout.ms", properties.get("request.timeout.ms").unwrap_or("5000").to_owned());
    let client = connect::client(&properties, terminal)?;
    let is_json = connect::wants_json(parsed)?;
    block_on(async {
        if !is_json {
            return show(&client, terminal).await;
        }
        terminal.line(as_json(&ask(&client).await?));
        Ok(0)
    })
}

/// Prints the versions of each node.
pub(crate) async fn show(client: &Client, terminal: &mut Terminal) -> Result<u8, Fault> {
    ask(client).await?.iter().for_each(|(node, versions)| print(node, versions, terminal));
    Ok(0)
}

type Answers = Vec<(Node, Result<Versions, Fault>)>;

async fn ask(client: &Client) -> Result<Answers, Fault> {
    // Kafka's tool asks for all topics, and reports the same authorization errors.
    let request = MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false);
    client.send(&To::Any, &request).await?;
    let view = client.view().await?;
    let mut answers = Answers::new();
    for node in view.nodes.values() {
        let versions = client.connection(&To::Broker(node.id)).await.map(|connection| connection.versions().clone());
        answers.push((node.clone(), versions.map_err(Fault::from)));
    }
    Ok(answers)
}

fn print(node: &Node, versions: &Result<Versions, Fault>, terminal: &mut Terminal) {
    let rack = node.rack.as_deref().unwrap_or("null");
    terminal.print(format_args!(
        "{}:{} (id: {} rack: {rack} isFenced: false) -> ",
        node.address.host, node.address.port, node.id
    ));
    match versions {
        Ok(versions) => terminal.print(format_args!("(\n\t{}\n)\n", lines(versions).join(",\n\t"))),
        Err(fault) => terminal.print(format_args!("ERROR: {}\n", fault.message_as_cause("apiVersions"))),
    }
}

/// One line per API, sorted by key.
fn lines(versions: &Versions) -> Vec<String> {
    let mut all: Vec<(i16, String)> = versions.iter().map(|(key, range)| (*key, line(*key, *range))).collect();
    for api in ApiKey::all().filter(|api| api.is_for_clients()) {
        let key = api as i16;
        if !versions.contains_key(&key) {
            all.push((key, format!("{api:?}({key}): UNSUPPORTED")));
        }
    }
    all.sort_unstable();
    all.into_iter().map(|(_, line)| line).collect()
}

fn line(key: i16, (min, max): (i16, i16)) -> String {
    let range = if min == max { min.to_string() } else { format!("{min} to {max}") };
    let Ok(api) = ApiKey::try_from(key) else { return format!("UNKNOWN({key}): {range}") };
    // Of some APIs Kafka has no version any more.
    let (oldest, latest) = schema::request(key).map_or((0, -1), |request| (request.first_current, request.last));
    let usable = if latest < min {
        "unusable: node too new".to_owned()
    } else if max < oldest {
        "unusable: node too old".to_owned()
    } else {
        format!("usable: {}", latest.min(max))
    };
    format!("{api:?}({key}): {range} [{usable}]")
}

fn as_json(answers: &Answers) -> serde_json::Value {
    let brokers = answers.iter().map(|(node, versions)| {
        let apis: Option<Vec<_>> = versions.as_ref().ok().map(|versions| {
            let api = |(key, (min, max)): (&i16, &(i16, i16))| {
                let name = ApiKey::try_from(*key).map_or_else(|()| "UNKNOWN".to_owned(), |api| format!("{api:?}"));
                json!({"key": key, "name": name, "minVersion": min, "maxVersion": max})
            };
            versions.iter().map(api).collect()
        });
        let error = versions.as_ref().err().map(|fault| fault.message("apiVersions"));
        json!({"id": node.id, "host": node.address.host, "port": node.address.port, "rack": node.rack, "apis": apis, "error": error})
    });
    brokers.collect()
}
