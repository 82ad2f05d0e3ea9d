//! Kafka's command line tools. Names, options, output, exit codes and error messages are those of Apache Kafka 4.4, so
//! existing scripts keep working.
//!
//! One file per tool. Parsing, help, completions and man pages are generated from its table ([`Tool`]). A tool uses
//! [`crate::client`] and prints through a [`Terminal`]. It never starts a broker and never opens a store that a broker
//! may use. It does not end the process itself, except in [`common::interrupt`].
//!
//! Kafka's messages depend on the order of its checks, so a tool checks in the same order.

use ottla_base::{client, config, protocol, security, types};
use ottla_store as store;

mod admin;
pub mod bench;
mod common;
mod grammar;
mod groups;
mod offline;
mod records;
#[cfg(test)]
mod tests;

pub use admin::nodes::Nodes;
pub use common::fault::Fault;
pub use common::progress;
pub use common::terminal::Terminal;
pub use grammar::{completions, man, options};

use grammar::{argparse, help, jopt};
use options::{Grammar, Parsed};
use std::ffi::OsString;
use std::future::Future;
use std::path::Path;

/// The version that `--version` prints.
pub const KAFKA_VERSION: &str = "4.4.0";

/// The exit code of a tool that failed. As in Kafka, there is only one.
pub const FAILED: u8 = 1;

#[derive(Debug)]
pub struct Tool {
    /// Kafka's name without `.sh`, for example `kafka-topics`.
    pub name: &'static str,
    /// The first line of the help.
    pub about: &'static str,
    pub grammar: Grammar,
    /// Runs the tool and returns its exit code. `Err` is printed as most of Kafka's tools do: the message on standard
    /// error, exit code 1.
    pub run: fn(&Parsed, &mut Terminal) -> Result<u8, Fault>,
}

/// In the order of listings.
pub static TOOLS: &[&Tool] = &[
    &admin::topics::TOOL,
    &admin::configs::TOOL,
    &admin::acls::TOOL,
    &admin::broker_api_versions::TOOL,
    &admin::cluster::TOOL,
    &admin::log_dirs::TOOL,
    &admin::delegation_tokens::TOOL,
    &admin::delete_records::TOOL,
    &admin::get_offsets::TOOL,
    &admin::leader_election::TOOL,
    &admin::reassign_partitions::TOOL,
    &admin::metadata_quorum::TOOL,
    &admin::features::TOOL,
    &offline::storage::TOOL,
    &groups::consumer_groups::TOOL,
    &groups::share_groups::TOOL,
    &groups::streams_groups::TOOL,
    &admin::transactions::TOOL,
    &records::console_producer::TOOL,
    &records::console_consumer::TOOL,
    &records::schema_console::AVRO_PRODUCER,
    &records::schema_console::AVRO_CONSUMER,
    &records::schema_console::JSON_PRODUCER,
    &records::schema_console::JSON_CONSUMER,
    &records::schema_console::PROTOBUF_PRODUCER,
    &records::schema_console::PROTOBUF_CONSUMER,
    &records::verifiable_producer::TOOL,
    &records::verifiable_consumer::TOOL,
    &records::producer_perf::TOOL,
    &records::consumer_perf::TOOL,
    &records::e2e_latency::TOOL,
    &offline::dump_log::TOOL,
    &offline::zookeeper::START,
    &offline::zookeeper::STOP,
];

/// Tools that run without arguments. All others then print their help.
const NEED_NO_ARGUMENTS: [&str; 2] = ["zookeeper-server-start", "zookeeper-server-stop"];
/// Argparse tools that print their help if there are no arguments. The others report what is missing.
const HELP_WITHOUT_ARGUMENTS: [&str; 3] =
    ["kafka-producer-perf-test", "kafka-verifiable-consumer", "kafka-verifiable-producer"];

/// Finds a tool by name: `kafka-topics`, `kafka-topics.sh` or `topics`.
pub fn find(name: &str) -> Option<&'static Tool> {
    let name = name.strip_suffix(".sh").unwrap_or(name);
    TOOLS.iter().find(|tool| tool.name == name || tool.name.strip_prefix("kafka-") == Some(name)).copied()
}

/// The tool that a command line calls, by the program's name or by the first argument, and the tool's arguments.
pub fn called(arguments: &[OsString]) -> Option<(&'static Tool, Vec<String>)> {
    let (program, rest) = arguments.split_first()?;
    let text = |words: &[OsString]| words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let own_name = Path::new(program).file_name()?.to_string_lossy();
    if ["kafka-", "zookeeper-"].iter().any(|start| own_name.starts_with(start))
        && let Some(tool) = find(&own_name)
    {
        return Some((tool, text(rest)));
    }
    let (first, rest) = rest.split_first()?;
    Some((find(&first.to_string_lossy())?, text(rest)))
}

/// Runs a tool, prints its error if it fails, and returns the exit code.
pub fn run(tool: &'static Tool, arguments: &[String], terminal: &mut Terminal) -> u8 {
    let outcome = parse(tool, arguments).and_then(|parsed| match parsed {
        Asked::Run(parsed) => (tool.run)(&parsed, terminal),
        Asked::Version => {
            terminal.line(KAFKA_VERSION);
            Ok(0)
        }
    });
    let code = outcome.unwrap_or_else(|fault| show(tool, &fault, terminal));
    terminal.flush();
    code
}

enum Asked {
    Run(Parsed),
    Version,
}

/// Parses the arguments, and finds requests for help or version.
fn parse(tool: &'static Tool, arguments: &[String]) -> Result<Asked, Fault> {
    match tool.grammar {
        Grammar::Jopt(_) => {
            let parsed = jopt::parse(tool, arguments)?;
            if parsed.arguments.is_empty() && !NEED_NO_ARGUMENTS.contains(&tool.name) || parsed.has(options::HELP) {
                return Err(Fault::usage(tool.about));
            }
            Ok(if parsed.has(options::VERSION) { Asked::Version } else { Asked::Run(parsed) })
        }
        Grammar::Argparse { .. } if arguments.is_empty() && HELP_WITHOUT_ARGUMENTS.contains(&tool.name) => {
            Err(Fault::Help { command: None })
        }
        Grammar::Argparse { .. } => argparse::parse(tool, arguments).map(Asked::Run),
    }
}

fn show(tool: &'static Tool, fault: &Fault, terminal: &mut Terminal) -> u8 {
    match fault {
        Fault::Usage(message) => {
            terminal.error(message);
            terminal.error_text(help::text(tool, None));
        }
        Fault::Argparse { usage, prog, message } => {
            terminal.error_text(usage);
            terminal.error(format_args!("{prog}: error: {message}"));
        }
        Fault::Terse(text) => terminal.error_text(text),
        Fault::Help { command } => {
            terminal.print(help::text(tool, *command));
            return argparse::help_code(tool);
        }
        Fault::Version => {
            terminal.line(KAFKA_VERSION);
            return 0;
        }
        Fault::Thrown(_) | Fault::Client(_) => terminal.error(fault.message("")),
        Fault::Exit(code) => return *code,
    }
    FAILED
}

/// Runs network code on this thread. A client's connections answer only within the call that opened them, so one call must do all its work.
///
/// # Errors
/// An error of `work`, or if the system cannot create an event queue.
pub fn block_on<T>(work: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
    let mut outcome = None;
    run_to_end(Box::pin(async { outcome = Some(work.await) }))?;
    outcome.unwrap_or_else(|| Err(Fault::thrown("the work has not ended")))
}

/// Not generic, so that the runtime's code is compiled once for all tools.
fn run_to_end(work: std::pin::Pin<Box<dyn Future<Output = ()> + '_>>) -> Result<(), Fault> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Fault::thrown(format!("cannot create an event queue: {error}")))?;
    runtime.block_on(work);
    // Do not wait for a name lookup that still runs.
    runtime.shutdown_background();
    Ok(())
}
