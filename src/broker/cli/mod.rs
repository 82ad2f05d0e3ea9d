//! The command line: arguments, file and environment become a checked configuration, and a result becomes an exit code.
//!
//! `main` passes the function that serves to [`run`], so this room does not import the rooms above it.

mod adopt;
mod bucket;
mod clustering;
mod container;
mod data_folder;
mod file_owner;
mod image_guess;
mod join;
mod leftover_variables;
mod lost_disk;
mod mounts;
mod registry_port;
pub mod registry_proxy;
mod registry_users;
mod salvage;
mod secure;
mod server_start;
mod store;
mod switches;
mod volume_owner;
mod why;
mod zookeeper;

use crate::config::broker::broker_key;
use crate::config::{BrokerConfig, ConfigError, Origin, Settings, docs};
use crate::tools::bench;
use crate::tools::{self, Terminal, completions, man};
use crate::types::path_ext::PathExt;
use clap::error::{ContextKind, ContextValue};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use clustering::Clustering;
use container::{ContainerCommand, ContainerError};
use server_start::Asked;
use std::ffi::OsString;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use store::Store;
use switches::{Switches, Wanted};

/// Exit code if the broker or a command failed.
const FAILED: u8 = 1;
/// Exit code if arguments or configuration are wrong; nothing was started.
const REFUSED: u8 = 2;

// Each paragraph is one line, because the help is as wide as the terminal.
const AFTER_HELP: &str = "\
Without a command, `ottla` starts a broker on port 9092. Its data goes to your data folder.

Kafka's tools are commands too: `ottla topics --list --bootstrap-server localhost:9092` is kafka-topics. A link to this \
program with the name kafka-topics works the same way. `ottla man` lists the tools, `ottla man topics` explains one.

Settings come from these sources. A later one overrides an earlier one: Ottla's defaults, the properties file, KAFKA_* \
variables (KAFKA_NUM_PARTITIONS is num.partitions), --override. Keys have the same names as in Apache Kafka. \
`ottla config-docs` prints them all.

Exit codes: 0 stopped cleanly, 1 failed, 2 wrong arguments or configuration.";

/// A message broker for Apache Kafka's clients.
#[derive(Parser, Debug)]
#[command(name = "ottla", version, after_help = AFTER_HELP)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Allows `ottla --override num.partitions=3` without `serve`.
    #[command(flatten)]
    overrides: Overrides,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Start a broker and keep it running until SIGTERM or Ctrl-C.
    Serve(Serve),
    /// Print a new token for `serve --token`. Whoever has it can do everything in its cluster.
    Token {
        /// Print the settings with which clients log in as admin, for the token in this file. - is standard input.
        #[arg(long, value_name = "file")]
        client_properties: Option<PathBuf>,
    },
    /// Print every configuration key as Markdown: type, default, allowed values, meaning.
    ConfigDocs,
    /// Print completions of this program and of Kafka's tools, for your shell.
    Completions {
        #[arg(value_parser = clap::builder::PossibleValuesParser::new(completions::SHELLS))]
        shell: String,
    },
    /// Print a tool's man page, or the names of all tools.
    Man {
        /// For example kafka-topics, or topics. `ottla` is the program itself.
        tool: Option<String>,
    },
    /// Explain why a client or a group is stuck.
    Why(why::Why),
    /// Show the nodes of a cluster, remove one, check a restart, or switch balancing on.
    Nodes(tools::Nodes),
    /// Back up log directories. Find damaged records in them and remove them.
    #[command(subcommand)]
    Store(Store),
    /// Check the bucket of a running cluster, claim it, or salvage records from it.
    #[command(subcommand)]
    Bucket(bucket::BucketCommand),
    /// Check Apache Kafka's log directories before a swap, give them back, or keep them for good.
    Adopt(adopt::Adopt),
    /// Print an override file that swaps Kafka for Ottla: docker compose config | ottla compose > ottla.yml
    Compose {
        /// The name of Ottla's image.
        #[arg(long, default_value = "ottla")]
        image: String,
    },
    /// Measure a broker under load.
    #[command(subcommand)]
    Bench(bench::Workload),
    /// Used by the start scripts of the container image.
    // `image` is its first name. Users have copies of those scripts.
    #[command(subcommand, alias = "image")]
    Container(ContainerCommand),
}

#[derive(Args, Debug)]
struct Serve {
    /// A properties file, as for kafka-server-start.
    #[arg(value_name = "server.properties")]
    file: Option<PathBuf>,
    #[command(flatten)]
    overrides: Overrides,
    #[command(flatten)]
    switches: Switches,
}

#[derive(Args, Debug, Default)]
struct Overrides {
    /// Set one configuration key. Overrides file and environment. Can be given several times.
    #[arg(long = "override", value_name = "key=value")]
    overrides: Vec<String>,
}

/// Runs the program and returns its exit code. `--version` prints `version`. `serve` runs a node until it ends. `is_refusal` tells whether an error
/// means that the configuration is wrong.
pub fn run<E: Display>(
    version: &'static str,
    serve: impl FnOnce(Arc<BrokerConfig>) -> Result<(), E>,
    is_refusal: fn(&E) -> bool,
    rehearse: crate::adopt::Rehearse,
) -> ExitCode {
    if let Err(error) = volume_owner::follow() {
        return refused(format!("cannot run as the owner of the data folder: {error}. Set the container's user"));
    }
    let environment = environment();
    let words: Vec<OsString> = std::env::args_os().collect();
    if called_as("kafka-server-start") {
        return server_start(version, environment, serve, is_refusal);
    }
    if let Some((tool, arguments)) = tools::called(&words) {
        return run_tool(tool, arguments, &environment);
    }
    let mut command = Arguments::command().version(version);
    let matches = command.try_get_matches_from_mut(words);
    let parsed = matches.and_then(|matches| Arguments::from_arg_matches(&matches));
    let arguments = match parsed.map_err(|error| error.format(&mut command)) {
        Ok(arguments) => arguments,
        // Clap returns help and version as errors too.
        Err(error) => {
            if let Some(advice) = advice(&error) {
                return refused(advice);
            }
            let code = if error.use_stderr() { REFUSED } else { 0 };
            return match error.print() {
                Ok(()) => ExitCode::from(code),
                Err(_) => ExitCode::from(FAILED),
            };
        }
    };
    let (file, overrides, switches) = match arguments.command {
        Some(Command::ConfigDocs) => return print(&docs::markdown()),
        Some(Command::Token { client_properties }) => {
            let text = client_properties.as_deref().map_or_else(secure::new_token, secure::client_properties_of);
            return text.map_or_else(refused, |text| print(&text));
        }
        Some(Command::Completions { shell }) => return print_completions(&shell),
        Some(Command::Man { tool }) => return print_man(tool.as_deref()),
        Some(Command::Adopt(asked)) => return asked.run(environment, rehearse),
        Some(Command::Bucket(command)) => return command.run(environment),
        Some(Command::Compose { image }) => return print_override(&image),
        Some(Command::Why(asked)) => return why::run(&asked),
        Some(Command::Nodes(asked)) => return ExitCode::from(asked.run(&mut Terminal::standard())),
        Some(Command::Store(Store::Folders(command))) => {
            return command.run(|| folders_only(command.config_file(), environment));
        }
        Some(Command::Store(Store::Salvage(command))) => return command.run(),
        Some(Command::Bench(workload)) => {
            return match bench::run(&workload) {
                Ok(text) => print(&text),
                Err(error) => {
                    eprintln!("ottla: {error}");
                    ExitCode::from(FAILED)
                }
            };
        }
        Some(Command::Container(command)) => return for_container(command, environment),
        Some(Command::Serve(given)) => {
            (given.file, [arguments.overrides.overrides, given.overrides.overrides].concat(), given.switches)
        }
        None => (None, arguments.overrides.overrides, Switches::default()),
    };
    serve_with(configuration_of(file, environment, &overrides, switches), serve, is_refusal)
}

fn run_tool(tool: &'static tools::Tool, arguments: Vec<String>, environment: &[(String, String)]) -> ExitCode {
    // The image also replaces those of Kafka 2. Elsewhere, the tools are those of Kafka 4.
    let is_in_container = environment.iter().any(|(name, _)| name == crate::config::container::RULES);
    let arguments = if is_in_container { zookeeper::to_bootstrap_server(arguments) } else { Ok(arguments) };
    match arguments {
        Ok(arguments) => ExitCode::from(tools::run(tool, &arguments, &mut Terminal::standard())),
        Err(why) => {
            eprintln!("ottla: {why}");
            ExitCode::from(FAILED)
        }
    }
}

/// What the user probably meant: a properties file without `serve`, or a configuration key without `--override`.
fn advice(error: &clap::Error) -> Option<String> {
    if let Some(ContextValue::String(file)) = error.get(ContextKind::InvalidSubcommand)
        && (file.ends_with(".properties") || Path::new(file).is_file())
    {
        return Some(format!("{file} is a file, not a command. `ottla serve {file}` starts a broker with it"));
    }
    let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg) else { return None };
    let name = option.trim_start_matches('-').replace('-', ".");
    let key = broker_key(&name)?.name;
    Some(format!("{option} is a configuration key, not an option. Write: ottla --override {key}=VALUE"))
}

/// Leaves out variables that are not Unicode.
fn environment() -> Vec<(String, String)> {
    let unicode = |(name, value): (OsString, OsString)| Some((name.into_string().ok()?, value.into_string().ok()?));
    std::env::vars_os().filter_map(unicode).collect()
}

/// Whether this program was started under that name, also with `.sh`.
fn called_as(wanted: &str) -> bool {
    let path = std::env::args_os().next().map(PathBuf::from).unwrap_or_default();
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.strip_suffix(".sh").unwrap_or(name) == wanted
}

fn serve_with<E: Display>(
    config: Result<BrokerConfig, ConfigError>,
    serve: impl FnOnce(Arc<BrokerConfig>) -> Result<(), E>,
    is_refusal: fn(&E) -> bool,
) -> ExitCode {
    let config = match config {
        Ok(config) => config,
        Err(error) => return refused(error),
    };
    if adopt::is_way_back_wanted() {
        return adopt::go_back(&config);
    }
    if let Err(error) = secure::check_not_forgotten(&config) {
        return refused(error);
    }
    if let Err(error) = data_folder::check_lasts(&config) {
        return refused(error);
    }
    for notice in config.notices() {
        eprintln!("ottla: {notice}");
    }
    match serve(Arc::new(config)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ottla: {}", crate::store::spare::with_advice(error.to_string()));
            ExitCode::from(if is_refusal(&error) { REFUSED } else { FAILED })
        }
    }
}

fn refused(error: impl Display) -> ExitCode {
    eprintln!("ottla: {error}");
    ExitCode::from(REFUSED)
}

/// `kafka-server-start`: ignores `KAFKA_*` variables that set properties.
fn server_start<E: Display>(
    version: &str,
    mut environment: Vec<(String, String)>,
    serve: impl FnOnce(Arc<BrokerConfig>) -> Result<(), E>,
    is_refusal: fn(&E) -> bool,
) -> ExitCode {
    let arguments: Vec<String> =
        std::env::args_os().skip(1).map(|argument| argument.to_string_lossy().into_owned()).collect();
    let (file, overrides) = match server_start::parse(&arguments) {
        Ok(Asked::Serve { file, overrides }) => (file, overrides),
        Ok(Asked::Version) => {
            println!("ottla {version}");
            return ExitCode::SUCCESS;
        }
        Err(message) => return refused(format!("{message}\n{}", server_start::USAGE)),
    };
    let file = container::fitting_sample(file, &overrides);
    environment.retain(|(name, _)| !container::is_property(name));
    serve_with(configuration_of(Some(file), environment, &overrides, Switches::default()), serve, is_refusal)
}

fn for_container(command: ContainerCommand, environment: Vec<(String, String)>) -> ExitCode {
    let done = match &command {
        ContainerCommand::Start { variables } => container::start(variables, environment).map(|never| match never {}),
        ContainerCommand::Zookeeper { file } => {
            let Err(why) = zookeeper::stand_in(file.as_deref(), &environment.into_iter().collect());
            return refused(why);
        }
        ContainerCommand::Configure { mounted, defaults, output } => {
            container::configure(mounted.as_deref(), defaults.as_deref(), output, environment)
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error @ (ContainerError::Script { .. } | ContainerError::Output { .. })) => {
            eprintln!("ottla: {error}");
            ExitCode::from(FAILED)
        }
        Err(error) => refused(error),
    }
}

fn folders_only(file: Option<PathBuf>, environment: Vec<(String, String)>) -> Result<BrokerConfig, ConfigError> {
    only_keys(file, environment, |key| ["log.dirs", "log.dir", "metadata.log.dir"].contains(&key))
}

/// A configuration with nothing but some keys. The rest may be incomplete without `--secure`, which would write new files beside a running broker.
fn only_keys(
    file: Option<PathBuf>,
    environment: Vec<(String, String)>,
    is_wanted: fn(&str) -> bool,
) -> Result<BrokerConfig, ConfigError> {
    let mut given = settings_of(file, environment, &[])?;
    given.resolve()?;

    let mut wanted = Settings::default();
    for (key, value, origin) in given.entries() {
        if is_wanted(key) {
            wanted.set(key, value, origin);
        }
    }
    BrokerConfig::new(wanted)
}

/// A broker without a properties file is usually a developer's own, unless it runs in Kubernetes.
fn allow_console_changes(settings: &mut Settings, environment: &[(String, String)]) {
    if !environment.iter().any(|(name, _)| name == "KUBERNETES_SERVICE_HOST") {
        settings.set("ottla.console", "write", Origin::Ottla);
    }
}

/// Reads all sources, weakest first.
fn settings_of(
    file: Option<PathBuf>,
    environment: Vec<(String, String)>,
    overrides: &[String],
) -> Result<Settings, ConfigError> {
    let mut settings = Settings::default();
    let data_folder = data_folder::of(&environment);
    match file {
        Some(path) => settings.load_file(&path)?,
        // Like Kafka's sample server.properties, so that people who try a broker out do not wait 3 s for the first record.
        None => {
            settings.set("group.initial.rebalance.delay.ms", "0", Origin::Ottla);
            allow_console_changes(&mut settings, &environment);
        }
    }
    settings.load_environment(environment)?;
    for given in overrides {
        settings.apply_override(given)?;
    }
    if !data_folder::is_named(&settings)? {
        match (settings.container_image(), data_folder) {
            (Some(image), _) => data_folder::set_for(image, &mut settings, data_folder::User::AnyCommand)?,
            (None, Some(folder)) => settings.set("log.dirs", folder.to_string_lossy(), Origin::Ottla),
            (None, None) => {
                let message =
                    "there is no home folder for the data: set log.dirs, for example with --override log.dirs=/data";
                return Err(ConfigError::Relation(message.into()));
            }
        }
    }
    Ok(settings)
}

/// Reads all sources, and checks the result.
fn configuration_of(
    file: Option<PathBuf>,
    environment: Vec<(String, String)>,
    overrides: &[String],
    switches: Switches,
) -> Result<BrokerConfig, ConfigError> {
    let wanted = switches.or_variables(&environment)?;
    let has_file = file.is_some();
    let mut settings = settings_of(file, environment, overrides)?;
    if has_file && let Some(warning) = data_folder::default_warning(&settings, Path::new(data_folder::KAFKAS_DEFAULT)) {
        eprintln!("ottla: {warning}");
    }

    let clustering = Clustering::prepare(&mut settings, &wanted)?;
    if wanted.is_secure {
        close(&mut settings, &wanted).map_err(ConfigError::Relation)?;
    }
    if let Some(clustering) = clustering {
        clustering.settle(&mut settings)?;
    }
    BrokerConfig::new(settings)
}

/// Adds the settings of `--secure`.
fn close(settings: &mut Settings, wanted: &Wanted) -> Result<(), String> {
    let folder = secure::data_folder(settings);
    let token = wanted.token.as_ref().map(|given| given.token(&folder, settings)).transpose()?;
    let token = token.as_deref();
    let has_secrets = folder.join("secure/token").is_there();
    let is_blank = token.is_some_and(secure::names_no_node);

    if !has_secrets && token.is_none() && !wanted.seeds.is_empty() {
        return Err("to join with --secure, add --token and a copy of another node's secure/token".into());
    }
    if !has_secrets && is_blank && wanted.joins_by_token {
        return Err("this token names no node. Write: --join HOST:PORT --token FILE".into());
    }

    secure::add_controller_listener(settings, &folder, token, wanted.is_cluster).map_err(|error| error.to_string())?;
    if wanted.seeds.is_empty() && !is_blank {
        secure::look_for_former_self(settings, &folder, token).map_err(|error| error.to_string())?;
    }
    secure::apply(settings, &folder, token, wanted.is_cluster).map_err(|error| error.to_string())
}

fn print(text: &str) -> ExitCode {
    use std::io::Write;
    match std::io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ottla: {error}");
            ExitCode::from(FAILED)
        }
    }
}

fn print_override(image: &str) -> ExitCode {
    if std::io::IsTerminal::is_terminal(&std::io::stdin()) {
        return refused("write: docker compose config | ottla compose > ottla.yml");
    }

    let text = std::io::read_to_string(std::io::stdin()).map_err(|error| format!("standard input: {error}"));
    match text.and_then(|text| crate::config::container::compose::override_for(&text, image)) {
        Ok(made) => {
            made.notes.iter().for_each(|note| eprintln!("{note}"));
            print(&made.yaml)
        }
        Err(why) => refused(why),
    }
}

fn print_completions(shell: &str) -> ExitCode {
    let command = Arguments::command();
    let own: Vec<&str> = command.get_subcommands().map(clap::Command::get_name).collect();
    match completions::script(shell, &own) {
        Some(script) => print(&script),
        None => ExitCode::from(REFUSED),
    }
}

fn print_man(name: Option<&str>) -> ExitCode {
    let Some(name) = name else {
        return print(&tools::TOOLS.iter().map(|tool| format!("{}\n", tool.name)).collect::<String>());
    };
    match tools::find(name) {
        Some(tool) => print(&man::page(tool)),
        None if name == "ottla" => print(&own_man_page()),
        None => {
            eprintln!("ottla: unknown tool {name}; `ottla man` lists all tools");
            ExitCode::from(REFUSED)
        }
    }
}

fn own_man_page() -> String {
    const COLUMNS: usize = 78;
    let mut command = Arguments::command().term_width(COLUMNS);
    command.build();
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let mut helps = vec![("description".to_owned(), command.render_long_help().to_string())];
    for own in command.get_subcommands_mut().filter(|own| own.get_name() != "help") {
        helps.push((format!("ottla {}", own.get_name()), own.render_long_help().to_string()));
    }
    man::page_of_program(&about, &helps)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configuration(
        file: Option<PathBuf>,
        environment: Vec<(String, String)>,
        overrides: &[String],
    ) -> Result<BrokerConfig, ConfigError> {
        configuration_of(file, environment, overrides, Switches::default())
    }

    fn variables(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    #[test]
    fn a_mistake_in_the_variables_starts_no_open_broker() {
        let is_secure =
            |name, value| Switches::default().or_variables(&variables(&[(name, value)])).ok().map(|it| it.is_secure);
        assert_eq!(is_secure("OTTLA_SECURE", "Yes"), Some(true));
        assert_eq!(is_secure("OTTLA_SECURE", "false"), Some(false));
        assert_eq!(is_secure("OTTLA_SECURE", ""), Some(false));
        assert_eq!(is_secure("OTTLA_SECURE", "\"true\""), None);
        assert_eq!(is_secure("OTTLA_JOIN", "a token"), Some(true));
        assert_eq!(is_secure("OTTLA_JOIN", "/missing/token:1"), Some(true));
        assert_eq!(is_secure("OTTLA_JOIN", "first:9092,[::1]:9092"), Some(false));
        assert_eq!(is_secure("OTTLA_TOKEN", "first:9092"), Some(true));
    }

    #[test]
    fn the_arguments_are_well_formed() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn old_start_scripts_of_the_image_find_their_command() {
        assert_eq!(Arguments::command().find_subcommand("image").map(clap::Command::get_name), Some("container"));
    }

    #[test]
    fn accepts_the_arguments_of_kafka_server_start() {
        let given = ["ottla", "serve", "server.properties", "--override", "a=b", "--override", "c=d=e"];
        let parsed = Arguments::try_parse_from(given).unwrap();
        let Some(Command::Serve(serve)) = parsed.command else { panic!("not serve") };
        assert_eq!(serve.file, Some(PathBuf::from("server.properties")));
        assert_eq!(serve.overrides.overrides, ["a=b", "c=d=e"]);
        let alone = Arguments::try_parse_from(["ottla", "--override", "a=b"]).unwrap();
        assert!(alone.command.is_none() && alone.overrides.overrides == ["a=b"]);
        assert!(Arguments::try_parse_from(["ottla", "serv"]).is_err());
    }

    /// Every command of every released version. Scripts use them.
    #[test]
    fn no_command_of_the_past_is_gone() {
        let own =
            ["serve", "config-docs", "completions bash", "man", "why", "store check", "store repair", "bench read"];
        for line in own.into_iter().chain(["container start", "image start", "image configure --output x"]) {
            let words = ["ottla"].into_iter().chain(line.split(' '));
            if let Err(error) = Arguments::try_parse_from(words) {
                assert_eq!(error.kind(), clap::error::ErrorKind::MissingRequiredArgument, "{line}: {error}");
            }
        }
    }

    #[test]
    fn the_program_has_a_man_page() {
        let page = own_man_page();
        assert!(page.starts_with(".TH OTTLA 1 ") && page.contains("\n.SH OTTLA SERVE\n"), "{page}");
        assert!(page.contains("\\-\\-override <key=value>") && page.contains("\\fBkafka\\-topics\\fR(1)"), "{page}");
    }

    #[test]
    fn mistakes_of_new_users_are_recognized() {
        let advice = |word: &str| advice(&Arguments::try_parse_from(["ottla", word]).unwrap_err()).unwrap_or_default();
        assert!(advice("Cargo.toml").contains("`ottla serve Cargo.toml`"));
        assert!(advice("missing.properties").contains("`ottla serve missing.properties`"));
        assert!(advice("--num-partitions").ends_with("ottla --override num.partitions=VALUE"));
        assert!(advice("--log.dirs=/data").ends_with("ottla --override log.dirs=VALUE"));
        assert_eq!(advice("--nothing") + &advice("nothing"), "");
    }

    #[test]
    fn an_empty_environment_gives_a_broker_on_port_9092() {
        let config = configuration(None, variables(&[("HOME", "/home/ann")]), &[]).unwrap();
        assert_eq!(config.log_dirs(), [PathBuf::from("/home/ann/.local/share/ottla")]);
        assert_eq!(config.listeners.broker.len(), 1);
        assert_eq!(config.listeners.broker[0].bind.port, 9092);
        assert_eq!(config.listeners.broker[0].advertised, None);
        assert!(config.is_broker() && config.is_controller());
        assert_eq!(config.node_id, 1);
    }

    #[test]
    fn a_new_group_starts_at_once_only_without_a_properties_file() {
        let delay_ms = |file: Option<&str>, overrides: &[String]| {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("s.properties");
            std::fs::write(&path, file.unwrap_or_default()).unwrap();
            let config = configuration(file.map(|_| path), variables(&[("HOME", "/home/ann")]), overrides).unwrap();
            config.group_initial_rebalance_delay_ms
        };
        assert_eq!(delay_ms(None, &[]), 0);
        assert_eq!(delay_ms(None, &["group.initial.rebalance.delay.ms=500".into()]), 500);
        assert_eq!(delay_ms(Some("node.id=1"), &[]), 3000, "Kafka's default");
        assert_eq!(delay_ms(Some("group.initial.rebalance.delay.ms=7"), &[]), 7);
    }

    #[test]
    fn sources_have_their_order() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("s.properties");
        std::fs::write(&path, "num.partitions=2\nlog.dirs=/a,/b\nfetch.max.bytes=2048\nnode.id=3\n").unwrap();
        let environment =
            variables(&[("KAFKA_NUM_PARTITIONS", "4"), ("KAFKA_FETCH_MAX_BYTES", "4096"), ("CLUSTER_ID", "x")]);
        let config = configuration(Some(path), environment, &["num.partitions=5".into()]).unwrap();
        assert_eq!((config.num_partitions, config.fetch_max_bytes, config.node_id), (5, 4096, 3));
        assert_eq!(config.log_dirs(), [PathBuf::from("/a"), PathBuf::from("/b")]);
        assert_eq!(config.cluster_id(), Some("x"));
    }

    #[test]
    fn without_a_home_a_data_folder_must_be_named() {
        let error = configuration(None, Vec::new(), &[]).unwrap_err();
        assert!(error.to_string().contains("log.dirs"), "{error}");
        assert!(configuration(None, Vec::new(), &["log.dirs=/data".into()]).is_ok());
    }

    #[test]
    fn an_invalid_value_is_reported_with_its_key_and_valid_values() {
        let error = configuration(None, variables(&[("HOME", "/h")]), &["num.partitions=none".into()]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "Invalid value none for configuration num.partitions: Not a number of type INT (num.partitions given with --override)"
        );
        let error = configuration(None, variables(&[("HOME", "/h")]), &["num.partitions=0".into()]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "Invalid value 0 for configuration num.partitions: Value must be at least 1 (num.partitions given with --override)"
        );
    }
}
