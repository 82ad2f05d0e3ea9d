//! What is left of ZooKeeper in a container: its stand-in, and the option `--zookeeper` of the tools.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{TcpListener, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{fs, thread};

use super::container::{WRITTEN_FILES, is_for_broker, is_written};
use crate::adopt::meeting::brokers_at;
use crate::adopt::zookeeper::stand_in::StandIn;
use crate::config::listener::SecurityProtocol;
use crate::config::{BrokerConfig, Settings, properties};

const LOOKUP_LIMIT: Duration = Duration::from_secs(1);
const BROKER_PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(250);

type Environment = BTreeMap<String, String>;

/// Whether the variables are those of one of ZooKeeper's images.
pub(super) fn is_wanted(environment: &Environment) -> bool {
    // These tell a broker where ZooKeeper is (debezium/kafka, ubuntu/kafka).
    let names_it = ["ZOOKEEPER_CONNECT", "ZOOKEEPER_HOST"].iter().any(|name| environment.contains_key(*name));
    let has = |prefix: &&str| environment.keys().any(|name| name.starts_with(prefix));
    let is_broker = is_for_broker(environment) && !advertises_zookeeper(environment);
    ["ZOOKEEPER_", "ZOO_", "ALLOW_ANONYMOUS_LOGIN"].iter().any(has) && !names_it && !is_broker
}

/// No broker has the address of its own ZooKeeper, so these variables are leftovers.
fn advertises_zookeeper(environment: &Environment) -> bool {
    let advertised = environment.get("KAFKA_ADVERTISED_LISTENERS").and_then(|listener| listener.split_once("://"));
    advertised.is_some_and(|(_, address)| environment.get("KAFKA_ZOOKEEPER_CONNECT").is_some_and(|it| it == address))
}

/// Some of ZooKeeper's images need no variable. Then only the name of the service tells.
pub(super) fn is_named_so(environment: &Environment) -> bool {
    let has_dockers_names = fs::read_to_string("/etc/resolv.conf").is_ok_and(|text| text.contains("127.0.0.11"));
    if is_for_broker(environment) || !has_dockers_names {
        return false;
    }

    let (sender, answer) = mpsc::channel();
    thread::spawn(move || {
        let mut addresses = ("zookeeper", 0).to_socket_addrs().into_iter().flatten();
        sender.send(addresses.any(|address| !address.ip().is_loopback() && UdpSocket::bind(address).is_ok()))
    });
    answer.recv_timeout(LOOKUP_LIMIT).unwrap_or(false)
}

/// Serves until SIGTERM or Ctrl-C, and then ends the process.
pub(super) fn stand_in(file: Option<&Path>, environment: &Environment) -> Result<Infallible, String> {
    for signal in [libc::SIGTERM, libc::SIGINT] {
        signal_hook::flag::register_conditional_shutdown(signal, 0, Arc::new(AtomicBool::new(true)))
            .map_err(|error| format!("cannot listen for signals: {error}"))?;
    }

    // Scripts name sample files that only ZooKeeper's own images have.
    let bytes = file.and_then(|file| fs::read(file).ok()).unwrap_or_default();
    let keys: Environment = properties::parse(&bytes)?.into_iter().collect();
    let setting = |names: &[&str]| {
        names.iter().find_map(|name| keys.get(*name).or_else(|| environment.get(*name))).map(|value| value.trim())
    };

    let port = setting(&["clientPort", "ZOOKEEPER_CLIENT_PORT", "ZOO_PORT_NUMBER", "ZOO_PORT"]).unwrap_or("2181");
    let host = setting(&["clientPortAddress"]).unwrap_or("0.0.0.0");
    let clients = TcpListener::bind(format!("{host}:{port}"));
    let clients = clients.map_err(|error| format!("cannot listen on ZooKeeper's port {port}: {error}"))?;

    // Only the first member can listen at its address.
    let first = setting(&["server.1", "ZOOKEEPER_SERVERS", "ZOO_SERVERS"]).and_then(first_member);
    let members = first.as_ref().and_then(|address| TcpListener::bind(address).ok());
    let stand_in = StandIn::new(first.filter(|_| members.is_none()));
    for listener in members.into_iter().chain([clients]) {
        let stand_in = Arc::clone(&stand_in);
        thread::spawn(move || stand_in.serve(&listener));
    }

    println!("===> Standing in for ZooKeeper, binding to port {port}. Ottla's brokers meet here. Nothing is stored");
    loop {
        thread::park();
    }
}

/// The address at which the first member of an ensemble listens for the others. Each image has its own separator.
fn first_member(servers: &str) -> Option<String> {
    let first = servers.split([' ', ',', ';']).next()?.rsplit('=').next()?;
    let mut parts = first.split(':');
    Some(format!("{}:{}", parts.next()?, parts.next()?))
}

/// Replaces ZooKeeper's address among a tool's arguments by those of its brokers. The tools of Kafka 2 took either.
pub(super) fn to_bootstrap_server(mut arguments: Vec<String>) -> Result<Vec<String>, String> {
    let Some(connect) = take_address(&mut arguments) else { return Ok(arguments) };
    if arguments.iter().any(|word| word.starts_with("--bootstrap-server")) {
        return Ok(arguments);
    }

    let began = Instant::now();
    let servers = loop {
        match local_broker(&connect).map_or_else(|| brokers(&connect, SecurityProtocol::Plaintext), Ok) {
            Ok(servers) => break servers,
            Err(why) if began.elapsed() >= BROKER_PATIENCE => {
                return Err(format!("{why}. Use --bootstrap-server HOST:PORT with the address of a broker"));
            }
            Err(_) => thread::sleep(PAUSE),
        }
    };
    arguments.extend(["--bootstrap-server".to_owned(), servers]);
    Ok(arguments)
}

fn take_address(arguments: &mut Vec<String>) -> Option<String> {
    let (words, connect) = arguments.iter().enumerate().find_map(|(at, word)| {
        let (option, value, last) = match word.split_once('=') {
            Some((option, value)) => (option, value, at),
            None => (word.as_str(), arguments.get(at + 1)?.as_str(), at + 1),
        };
        let connect = match option {
            "--zookeeper" | "-zookeeper" => value,
            "--authorizer-properties" => value.strip_prefix("zookeeper.connect=")?,
            _ => return None,
        };
        Some((at..=last, connect.to_owned()))
    })?;
    arguments.drain(words);
    Some(connect)
}

/// The listeners with this protocol of the brokers that have met there, as a value of `bootstrap.servers`.
pub(super) fn brokers(connect: &str, protocol: SecurityProtocol) -> Result<String, String> {
    let all = brokers_at(connect)?;
    let prefix = format!("{protocol}://");
    let fitting: Vec<&str> = all.iter().filter_map(|listener| listener.strip_prefix(&prefix)).collect();
    if fitting.is_empty() {
        return Err(format!("ZooKeeper at {connect} knows no broker of Ottla with a {protocol} listener"));
    }
    Ok(fitting.join(","))
}

/// The broker in this container, if that ZooKeeper is its own.
fn local_broker(connect: &str) -> Option<String> {
    let mut settings = Settings::default();
    settings.load_file(WRITTEN_FILES.into_iter().map(Path::new).find(|path| is_written(path))?).ok()?;
    if settings.zookeeper_connect() != Some(connect) {
        return None;
    }

    let listeners = BrokerConfig::new(settings).ok()?.listeners.clone();
    let open = listeners.broker.iter().filter(|listener| listener.protocol == SecurityProtocol::Plaintext);
    let bind = &open.min_by_key(|listener| listener.name != listeners.inter_broker)?.bind;
    let host = bind.host.as_deref().filter(|host| !["0.0.0.0", "::"].contains(host)).unwrap_or("localhost");
    Some(format!("{host}:{}", bind.port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_image_lists_an_ensemble_in_its_own_way() {
        for servers in ["a:2888:3888;b:2888:3888", "server.1=a:2888:3888;2181 server.2=b:1:2", "a:2888:3888::1,b:1:2"] {
            assert_eq!(first_member(servers).as_deref(), Some("a:2888"), "{servers}");
        }
    }

    #[test]
    fn tools_name_zookeeper_in_several_ways() {
        for line in
            ["--zookeeper z --list", "--list --zookeeper=z", "--authorizer-properties zookeeper.connect=z --list"]
        {
            let mut words = line.split(' ').map(str::to_owned).collect();
            assert_eq!(take_address(&mut words).as_deref(), Some("z"));
            assert_eq!(words, ["--list"]);
        }
    }
}
