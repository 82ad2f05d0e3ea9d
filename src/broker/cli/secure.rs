//! `ottla serve --secure`: a broker that only people with a password can use, without any other setting.
//!
//! The first start makes an authority, a password for people and one for nodes, and puts them into the folder `secure` beside the records. Later starts
//! read them there. Each start makes a new certificate, so it always has the machine's present names.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::{IpAddr, TcpListener, ToSocketAddrs};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;

use super::lost_disk;
use crate::client::address::parse_list;
use crate::config::broker::absolute;
use crate::config::cluster_note::ClusterNote;
use crate::config::container::APACHE_CLUSTER_ID;
use crate::config::kafka_folder::{self, KafkaIdentity};
use crate::config::listener::SecurityProtocol;
use crate::config::meta_properties::{self, MetaProperties};
use crate::config::secure_folder;
use crate::config::{BrokerConfig, ConfigError, Origin, Settings};
use crate::security::dial::Dialer;
use crate::types::BrokerId;
use crate::types::path_ext::PathExt;

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The listeners, with their ports.
const CLIENTS: (&str, u16) = ("SASL_SSL", 9092);
const CONTROLLERS: (&str, u16) = ("CONTROLLER", 9093);

/// Names of users. Both may do everything.
const ADMIN: &str = "admin";
const NODE: &str = "node";

/// Containers have these variables in place of the options.
pub const SECURE_VARIABLE: &str = "OTTLA_SECURE";
pub const JOIN_VARIABLE: &str = "OTTLA_JOIN";

/// What tools need to log in as [`ADMIN`].
const CLIENT_FILE: &str = "client.properties";

/// What certificates are valid for. Nodes make a new one at each start.
const FIRST_YEAR: i32 = 2025;
const LAST_YEAR: i32 = 2125;

#[derive(Debug, Error)]
pub enum SecureError {
    #[error("--secure needs one folder for its keys: {path}: {source}")]
    Folder { path: PathBuf, source: io::Error },
    #[error(
        "{path} does not have what --secure wrote: {what}. Put the file back from a backup, or move the folder secure/ to a safe place: then the broker makes new passwords, which no client and no other node knows"
    )]
    Damaged { path: PathBuf, what: String },
    #[error("cannot make a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error("this is not what `--secure` prints for other nodes: {0}")]
    Token(String),
    #[error(
        "with --secure, `listeners` must have SASL_SSL for clients and CONTROLLER for nodes, for example SASL_SSL://:9092,CONTROLLER://:9093"
    )]
    Listeners,
    #[error(
        "a node with process.roles=broker cannot begin a cluster. Start it with --join and a copy of a controller's secure/token"
    )]
    OnlyBroker,
    #[error(
        "secure/token is gone, as when people rotate the passwords, but the given token has the old ones. Give this node the new token; `ottla token` makes one. To keep the old passwords, delete {0} too"
    )]
    OldToken(PathBuf),
    #[error("{0} is set, but --secure chooses it: remove one of them")]
    Chosen(&'static str),
    #[error("{0}")]
    Forgotten(String),
    #[error(
        "the folder of this node is empty, but {0} looks for a controller at its address: it was in a cluster before. To come back, start it with --join or OTTLA_JOIN, and the file secure/token of another node. To begin a new cluster, stop the nodes of the old one first"
    )]
    WasInCluster(IpAddr),
    #[error(transparent)]
    Config(#[from] ConfigError),
}

/// What all nodes of a cluster share. Whoever has it can do everything.
#[derive(Clone, Serialize, Deserialize)]
struct Secrets {
    authority_key: String,
    authority_certificate: String,
    admin_password: String,
    node_password: String,
    cluster_id: String,
    /// Where the first node is, for others that join. Empty in a token from `ottla token`.
    controllers: String,
    /// The id of that node.
    first_node: Option<String>,
    /// Whether a node's controller listener takes the port after that for clients. In 0.2.0 it was always 9093, and a
    /// cluster knows its nodes by that address.
    #[serde(default)]
    uses_next_port: bool,
}

/// The log directory that has the secrets of an earlier start, or else the first one. People change their order.
pub fn data_folder(settings: &Settings) -> PathBuf {
    let mut resolved = settings.clone();
    // The start reports what cannot be resolved.
    let settings = if resolved.resolve().is_ok() { &resolved } else { settings };
    let folders = settings.get("log.dirs").or_else(|| settings.get("log.dir")).unwrap_or_default();
    let mut all = folders.split(',').map(|folder| kafka_folder::home_of(&absolute(folder.trim())));
    let with = |file: &str| all.clone().find(|folder| folder.join("secure").join(file).is_there());
    // People delete the token to rotate the passwords.
    let known = with("token").or_else(|| with(CLIENT_FILE));
    known.or_else(|| all.next()).unwrap_or_default()
}

/// The ids that a folder will have when it is adopted.
fn identity_of_kafka(home: &Path) -> Option<MetaProperties> {
    let found = KafkaIdentity::read(kafka_folder::configured(home)).ok()?;
    Some(MetaProperties::new(found.cluster_id.unwrap_or_else(meta_properties::random_id_text), found.node_id))
}

/// A broker that was closed must not become open because somebody has forgotten the switch.
///
/// # Errors
/// [`SecureError::Forgotten`].
pub fn check_not_forgotten(config: &BrokerConfig) -> Result<(), SecureError> {
    // The start looks again, when it knows which directories it can read.
    let refusal = config.log_dirs().iter().find_map(|path| secure_folder::refusal(config, path).ok()?);
    refusal.map_or(Ok(()), |refusal| Err(SecureError::Forgotten(refusal.to_string())))
}

/// Before the first start in a folder. With a token, the node gets the id that it had before it lost its disk. Without one, it must not begin a second cluster
/// beside the one that it was in.
///
/// # Errors
/// [`SecureError`].
pub fn look_for_former_self(settings: &Settings, folder: &Path, token: Option<&str>) -> Result<(), SecureError> {
    let secure = folder.join("secure");
    let is_used = |name: &str| folder.join(name).try_exists().unwrap_or(true);
    if [meta_properties::FILE, "secure/token", "secure/node.id"].into_iter().any(is_used) {
        return Ok(());
    }
    let mut given = settings.clone();
    given.resolve()?;
    let listeners = listeners(&given)?;
    let Some(token) = token else {
        if !has_role(&given, "controller") {
            return Err(SecureError::OnlyBroker);
        }
        let bound = addresses(&listeners).find(|(name, ..)| name.eq_ignore_ascii_case(CONTROLLERS.0));
        let (_, host, port) = bound.ok_or(SecureError::Listeners)?;
        let hosts = if host.is_empty() { vec!["[::]", "0.0.0.0"] } else { vec![host] };
        // The start reports a port that cannot be opened.
        let listener = hosts.iter().find_map(|host| TcpListener::bind(format!("{host}:{port}")).ok());
        let seeker = listener.and_then(|listener| lost_disk::seeker(&listener).ok().flatten());
        return seeker.map_or(Ok(()), |seeker| Err(SecureError::WasInCluster(seeker)));
    };
    let note = |path: PathBuf, text: &str| {
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&secure);
        made.and_then(|()| write(&path, text)).map_err(|source| SecureError::Folder { path, source })
    };
    let secrets = decode(token).map_err(SecureError::Token)?;
    note(folder.join(meta_properties::JOINED), "")?;
    if !has_role(&given, "controller") {
        // The token names only the first controller. The running node adds the others to this note.
        let written = ClusterNote::default().write(folder);
        written.map_err(|source| SecureError::Folder { path: folder.to_owned(), source })?;
    }
    if is_set(&given, "node.id") {
        return Ok(());
    }
    let own = address(&given, &listeners, CONTROLLERS.0, &host_name());
    // The start reports an address that makes no sense.
    let Ok(own) = own.map_or(Ok(Vec::new()), |own| parse_list("listeners", &own)) else { return Ok(()) };
    let id = cluster_of(&secrets, &given).map_err(SecureError::Token)?.node_id_at(own.last(), new_node_id);
    let id = id.map_err(|source| SecureError::Folder { path: secure.clone(), source })?;
    note(secure.join("node.id"), &format!("{id}\n"))
}

fn cluster_of(secrets: &Secrets, given: &Settings) -> Result<lost_disk::Cluster, String> {
    let jaas = format!(r#"{PLAIN} required username="{NODE}" password="{}";"#, secrets.node_password);
    let keys = |key: &str| match key {
        "sasl.mechanism" => Some(Arc::from("PLAIN")),
        "sasl.jaas.config" => Some(Arc::from(jaas.as_str())),
        "ssl.truststore.type" => Some(Arc::from("PEM")),
        "ssl.truststore.certificates" => Some(Arc::from(secrets.authority_certificate.as_str())),
        "ssl.endpoint.identification.algorithm" => given.get(key).map(Arc::from),
        _ => None,
    };
    let dialer = Dialer::new(SecurityProtocol::SaslSsl, &keys).map_err(|error| error.to_string())?;
    let key = "controller.quorum.bootstrap.servers";
    let named = given.get(key).filter(|_| is_set(given, key)).unwrap_or_default();
    let mut controllers = parse_list(key, &format!("{named},{}", secrets.controllers)).map_err(|e| e.to_string())?;
    let first = controllers.last().cloned().ok_or("it names no controller")?;
    controllers.dedup();
    let first_id = secrets.first_node.as_ref().and_then(|id| id.parse().ok()).unwrap_or(1);
    Ok(lost_disk::Cluster { dialer, controllers, first: (first_id, first) })
}

/// Where others reach a listener, if this node has it. `otherwise` is the host of one that is bound to all addresses.
fn address(given: &Settings, listeners: &str, listener: &str, otherwise: &str) -> Option<String> {
    let advertised = given.get("advertised.listeners").unwrap_or_default();
    let found =
        addresses(advertised).chain(addresses(listeners)).find(|(name, ..)| name.eq_ignore_ascii_case(listener));
    let (_, host, port) = found?;
    Some(format!("{}:{port}", if is_wildcard(host) { otherwise } else { host }))
}

/// Chooses everything that makes a broker closed. `folder` is from [`data_folder`], and `is_cluster` stands for `--cluster`.
///
/// # Errors
/// [`SecureError`].
pub fn apply(settings: &mut Settings, folder: &Path, token: Option<&str>, is_cluster: bool) -> Result<(), SecureError> {
    for key in ["listener.security.protocol.map", "security.inter.broker.protocol", "authorizer.class.name"] {
        if is_set(settings, key) {
            return Err(SecureError::Chosen(key));
        }
    }
    let mut given = settings.clone();
    given.resolve()?;
    let listeners = listeners(&given)?;
    let advertised = given.get("advertised.listeners").unwrap_or_default();
    let host = host_name();
    let address = |listener: &str, otherwise: &str| address(&given, &listeners, listener, otherwise);
    let for_clients = address(CLIENTS.0, "localhost").unwrap_or_else(|| "BROKER:PORT".to_owned());
    let for_controllers = address(CONTROLLERS.0, &host);
    // A broker with records keeps its cluster and its id. If the file cannot be read, the start says so.
    let existing = meta_properties::read(folder).ok().flatten().or_else(|| identity_of_kafka(folder));
    let is_unused = existing.is_none() && !folder.join(meta_properties::OWN).may_be_there();
    let last_run = fs::read_to_string(folder.join(meta_properties::LAST_RUN)).unwrap_or_default();
    let folder = folder.join("secure");
    let wrong = |path: &Path| {
        let path = path.to_owned();
        move |source| SecureError::Folder { path, source }
    };
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder).map_err(wrong(&folder))?;
    let offered = token.map(decode);
    let names_other_node = token.is_some_and(|token| !names_no_node(token));
    let node_id = match given.get("node.id").filter(|_| is_set(&given, "node.id")) {
        Some(id) => id.trim().to_owned(),
        None => node_id(&folder.join("node.id"), names_other_node, existing.as_ref())?,
    };
    let mut secrets = match (known(&folder)?, offered) {
        // The token of an earlier attempt has opened no cluster.
        (_, Some(Ok(offered))) if is_unused => offered,
        (Some(known), Some(Ok(offered))) if known.node_password != offered.node_password => {
            settings.add_notice(format!(
                "WARNING: the token is ignored, because {} has other passwords. To join another cluster, set log.dirs to a new folder",
                folder.display()
            ));
            known
        }
        (Some(known), _) => known,
        (None, Some(offered)) => check_rotated(&folder, offered.map_err(SecureError::Token)?)?,
        (None, None) => {
            let own = for_controllers.as_ref().ok_or(SecureError::OnlyBroker)?;
            if last_run.trim() == meta_properties::OLDER_BACKUP {
                settings.add_notice(format!(
                    "WARNING: this backup lacks the folder secure, so the broker has new passwords. To keep the old ones, put the old folder in the place of {}, and start it again",
                    folder.display()
                ));
            }
            let cluster_id = existing.as_ref().map(|existing| existing.cluster_id.as_str()).or(given.cluster_id());
            Secrets { uses_next_port: is_cluster, ..found(own, &node_id, cluster_id)? }
        }
    };
    let is_id_from_cluster = given.origin("node.id") == Some(Origin::Ottla) && existing.is_none();
    if secrets.controllers.is_empty() && !is_id_from_cluster {
        secrets.first_node = Some(node_id.clone());
    }
    // A token from `ottla token` is older than its cluster, which may have another id.
    let configured_id = given.cluster_id().filter(|id| *id != APACHE_CLUSTER_ID);
    if let Some(id) = existing.as_ref().map(|existing| existing.cluster_id.as_str()).or(configured_id)
        && secrets.controllers.is_empty()
    {
        secrets.cluster_id = id.to_owned();
    }
    // A container has another name each time that it is made.
    if !names_other_node
        && secrets.first_node.as_ref() == Some(&node_id)
        && let Some(own) = for_controllers
    {
        secrets.controllers = own;
    }
    let mut names = names(&listeners, advertised, &host);
    names.extend(shared_names(&given));
    let certificate = certificate(&secrets, names, &host)?;
    let file = |name: &str, text: &str| -> Result<String, SecureError> {
        let path = folder.join(name);
        match write(&path, text) {
            // The file of the last start has the same secrets. At worst its certificate lacks a new name.
            Err(error) if is_disk_full(&error) && path.is_there_as_file() => {}
            written => written.map_err(wrong(&path))?,
        }
        Ok(path.to_string_lossy().into_owned())
    };
    let token_file = file("token", &encode(&secrets)?)?;
    let key_store = file("node.pem", &certificate)?;
    let trust_store = file("authority.pem", &secrets.authority_certificate)?;
    let client = file(CLIENT_FILE, &client_properties(&secrets))?;
    file("librdkafka.properties", &librdkafka_properties(&secrets, &trust_store))?;
    let (admin_password, node_password) = (&secrets.admin_password, &secrets.node_password);
    let jaas = format!(
        r#"{PLAIN} required username="{NODE}" password="{node_password}" user_{NODE}="{node_password}" user_{ADMIN}="{admin_password}";"#
    );
    let (clients, controllers) = (CLIENTS.0, CONTROLLERS.0);
    // A node with one role still connects to the listener of the other.
    let listener_names: BTreeSet<&str> =
        addresses(&listeners).map(|(name, ..)| name).chain([clients, controllers]).collect();
    let protocols: Vec<String> = listener_names.iter().map(|name| format!("{name}:SASL_SSL")).collect();
    let mut chosen = vec![
        ("node.id".to_owned(), node_id),
        ("listener.security.protocol.map".to_owned(), protocols.join(",")),
        ("inter.broker.listener.name".to_owned(), clients.to_owned()),
        ("controller.listener.names".to_owned(), controllers.to_owned()),
        ("controller.quorum.bootstrap.servers".to_owned(), secrets.controllers.clone()),
        ("controller.quorum.auto.join.enable".to_owned(), "true".to_owned()),
        ("sasl.enabled.mechanisms".to_owned(), "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned()),
        ("sasl.mechanism.inter.broker.protocol".to_owned(), "PLAIN".to_owned()),
        ("sasl.mechanism.controller.protocol".to_owned(), "PLAIN".to_owned()),
        ("ssl.keystore.type".to_owned(), "PEM".to_owned()),
        ("ssl.keystore.location".to_owned(), key_store),
        ("ssl.truststore.type".to_owned(), "PEM".to_owned()),
        ("ssl.truststore.location".to_owned(), trust_store),
        ("authorizer.class.name".to_owned(), AUTHORIZER.to_owned()),
        ("super.users".to_owned(), format!("User:{NODE};User:{ADMIN}")),
        // Its pages show names of topics and clients.
        ("metrics.address".to_owned(), "127.0.0.1:9404".to_owned()),
    ];
    for listener in listener_names {
        chosen.push((format!("listener.name.{}.plain.sasl.jaas.config", listener.to_lowercase()), jaas.clone()));
    }
    for (key, value) in chosen {
        if !is_set(settings, &key) {
            settings.set(key, value, Origin::Ottla);
        }
    }
    settings.set("listeners", listeners, given.origin("listeners").unwrap_or(Origin::Ottla));
    // Nodes cannot work together without their rights.
    if let Some(users) = given.get("super.users").filter(|_| is_set(&given, "super.users")) {
        let users: Vec<&str> = users.split(';').filter(|user| !user.trim().is_empty()).collect();
        let node = format!("User:{NODE}");
        settings.set("super.users", [&[node.as_str()], &users[..]].concat().join(";"), Origin::Ottla);
    }
    // The image's script sets Apache's id if nobody has set one.
    if given.cluster_id().is_none_or(|id| id == APACHE_CLUSTER_ID) {
        settings.set_cluster_id(&secrets.cluster_id);
    }
    let join = if secrets.controllers.is_empty() { "--join HOST:PORT --token FILE" } else { "--join FILE" };
    settings.add_notice(format!(
        "only people with a password can use this broker. Clients need the settings in {client}, for example:\n\n    \
         ottla topics --list --bootstrap-server {for_clients} --command-config {client}\n    \
         echo Dearest | kafka-console-producer.sh --topic letters --bootstrap-server {for_clients} --producer.config {client}\n\n\
         A copy of that file works on other machines. For kcat and librdkafka, there is librdkafka.properties beside it.\n\
         Another node joins with `ottla serve {join}`, where FILE is a copy of {token_file}. Whoever has it can do everything"
    ));
    Ok(())
}

/// Whether somebody has set a key. What the rules of an image say may change.
fn is_set(settings: &Settings, key: &str) -> bool {
    settings.origin(key).is_some_and(|origin| !matches!(origin, Origin::ContainerImage(_)))
}

/// Name, host and port of each entry of `listeners` or `advertised.listeners`.
pub(super) fn addresses(listeners: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    listeners.split(',').filter_map(|entry| {
        let (name, address) = entry.trim().split_once("://")?;
        address.rsplit_once(':').map(|(host, port)| (name, host, port))
    })
}

pub(super) fn is_wildcard(host: &str) -> bool {
    ["", "0.0.0.0", "[::]"].contains(&host)
}

pub(super) fn has_role(given: &Settings, role: &str) -> bool {
    given.get("process.roles").is_none_or(|roles| roles.contains(role))
}

/// The listener of each role, and those that people add. One that is not set has its usual port.
fn listeners(given: &Settings) -> Result<String, SecureError> {
    let set = given.get("listeners").filter(|_| is_set(given, "listeners")).unwrap_or_default();
    let mut entries: Vec<String> = set.split(',').filter(|entry| !entry.trim().is_empty()).map(str::to_owned).collect();
    for (role, (listener, port)) in [("broker", CLIENTS), ("controller", CONTROLLERS)] {
        if has_role(given, role) && !addresses(set).any(|(name, ..)| name.eq_ignore_ascii_case(listener)) {
            entries.push(format!("{listener}://:{port}"));
        }
    }

    // All speak SASL_SSL, so such a name would mislead.
    let names_other_protocol = |name: &str| name == "SSL" || name.contains("PLAINTEXT");
    let is_misleading = addresses(set).any(|(name, ..)| names_other_protocol(&name.to_uppercase()));
    if is_misleading { Err(SecureError::Listeners) } else { Ok(entries.join(",")) }
}

/// Puts the controller listener on the next port, in a cluster that began with `--cluster` or with `ottla token`.
///
/// # Errors
/// [`SecureError`].
pub fn add_controller_listener(
    settings: &mut Settings,
    folder: &Path,
    token: Option<&str>,
    is_cluster: bool,
) -> Result<(), SecureError> {
    // `apply` reports secrets that cannot be read.
    let secrets = known(&folder.join("secure")).ok().flatten().or_else(|| decode(token?).ok());
    if !secrets.map_or(is_cluster, |secrets| secrets.uses_next_port) || !is_set(settings, "listeners") {
        return Ok(());
    }

    let mut given = settings.clone();
    given.resolve()?;
    let listeners = given.get("listeners").unwrap_or_default();
    let advertised = given.get("advertised.listeners").unwrap_or_default();
    let is_named =
        addresses(listeners).chain(addresses(advertised)).any(|(name, ..)| name.eq_ignore_ascii_case(CONTROLLERS.0));

    if has_role(&given, "controller")
        && !is_named
        && let Some(port) = port_after(listeners, CLIENTS.0)
    {
        let origin = given.origin("listeners").unwrap_or(Origin::Ottla);
        settings.set("listeners", format!("{listeners},{}://:{port}", CONTROLLERS.0), origin);
    }
    Ok(())
}

/// The first port after that of the listener `name` which no listener has. `None` if its port is not fixed.
pub(super) fn port_after(listeners: &str, name: &str) -> Option<u16> {
    let (.., port) = addresses(listeners).find(|(one, ..)| one.eq_ignore_ascii_case(name))?;
    let port = port.parse::<u16>().ok().filter(|port| *port != 0)?;
    (port..=u16::MAX).find(|next| addresses(listeners).all(|(.., used)| used != next.to_string()))
}

/// The secrets of an earlier start.
fn known(folder: &Path) -> Result<Option<Secrets>, SecureError> {
    let path = folder.join("token");
    match fs::read_to_string(&path) {
        Ok(text) => decode(&text).map(Some).map_err(|what| SecureError::Damaged { path, what }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(SecureError::Folder { path, source }),
    }
}

/// For a folder whose token was deleted. A token in a script or a variable must not bring the old passwords back.
fn check_rotated(folder: &Path, offered: Secrets) -> Result<Secrets, SecureError> {
    let path = folder.join(CLIENT_FILE);
    match fs::read(&path) {
        Ok(old) if String::from_utf8_lossy(&old).contains(&offered.admin_password) => Err(SecureError::OldToken(path)),
        Err(source) if source.kind() != io::ErrorKind::NotFound => Err(SecureError::Folder { path, source }),
        _ => Ok(offered),
    }
}

/// The first node has the id 1. Others choose one that nobody else has, with a chance of one in thousands, and keep it.
fn node_id(path: &Path, joins: bool, existing: Option<&MetaProperties>) -> Result<String, SecureError> {
    let wrong = |source| SecureError::Folder { path: path.to_owned(), source };
    match fs::read_to_string(path) {
        Ok(known) => Ok(known.trim().to_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let id = match existing {
                Some(existing) => existing.node_id.to_string(),
                None if joins => new_node_id().to_string(),
                None => "1".to_owned(),
            };
            write(path, &format!("{id}\n")).map_err(wrong)?;
            Ok(id)
        }
        Err(error) => Err(wrong(error)),
    }
}

fn new_node_id() -> BrokerId {
    2 + (uuid::Uuid::new_v4().as_u128() % 9998) as BrokerId
}

/// Secrets for a cluster that does not exist yet.
pub fn new_token() -> Result<String, SecureError> {
    encode(&Secrets { first_node: None, ..found("", "", None)? })
}

/// Whether the token is from [`new_token`].
pub fn names_no_node(token: &str) -> bool {
    decode(token).is_ok_and(|secrets| secrets.controllers.is_empty())
}

/// `client.properties` for the token in a file, or on standard input.
pub fn client_properties_of(file: &Path) -> Result<String, SecureError> {
    let token = if file == Path::new("-") { super::join::standard_input() } else { crate::config::text::read(file) };
    // Somebody may have given the token in place of a name, so the message has neither.
    let token = token.map_err(|error| SecureError::Token(format!("cannot read the file: {error}")))?;
    Ok(client_properties(&decode(&token).map_err(SecureError::Token)?))
}

fn encode(secrets: &Secrets) -> Result<String, SecureError> {
    let bytes = serde_json::to_vec(secrets).map_err(|error| SecureError::Token(error.to_string()))?;
    Ok(URL_SAFE_NO_PAD.encode(bytes) + "\n")
}

fn decode(text: &str) -> Result<Secrets, String> {
    let bytes = URL_SAFE_NO_PAD.decode(text.trim()).map_err(|error| error.to_string())?;
    serde_json::from_slice(&bytes).map_err(|error| error.to_string())
}

/// The secrets of a new cluster.
fn found(controllers: &str, node_id: &str, cluster_id: Option<&str>) -> Result<Secrets, SecureError> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "Ottla's own authority");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    limit(&mut params);
    Ok(Secrets {
        authority_certificate: params.self_signed(&key)?.pem(),
        authority_key: key.serialize_pem(),
        admin_password: password(),
        node_password: password(),
        cluster_id: cluster_id.map_or_else(meta_properties::random_id_text, str::to_owned),
        first_node: Some(node_id.to_owned()),
        controllers: controllers.to_owned(),
        uses_next_port: true,
    })
}

fn limit(params: &mut CertificateParams) {
    params.not_before = rcgen::date_time_ymd(FIRST_YEAR, 1, 1);
    params.not_after = rcgen::date_time_ymd(LAST_YEAR, 1, 1);
}

/// 244 random bits. `Uuid::new_v4` takes them from the operating system, and six bits of each are fixed.
fn password() -> String {
    let [first, second] = [(); 2].map(|()| uuid::Uuid::new_v4());
    URL_SAFE_NO_PAD.encode([&first.as_bytes()[..], second.as_bytes()].concat())
}

/// The node's key and its certificate, for all names by which clients reach it.
fn certificate(secrets: &Secrets, names: BTreeSet<String>, host: &str) -> Result<String, SecureError> {
    let issuer = Issuer::from_ca_cert_pem(&secrets.authority_certificate, KeyPair::from_pem(&secrets.authority_key)?)?;
    let mut params = CertificateParams::new(names.into_iter().collect::<Vec<_>>())?;
    params.distinguished_name.push(DnType::CommonName, host);
    // Python refuses a certificate without it, since 3.13.
    params.use_authority_key_identifier_extension = true;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    limit(&mut params);
    let key = KeyPair::generate()?;
    let certificate = params.signed_by(&key, &issuer)?;
    Ok([key.serialize_pem(), certificate.pem(), secrets.authority_certificate.clone()].concat())
}

/// Host names and addresses: those of the listeners, and those that the machine knows of itself.
fn names(listeners: &str, advertised: &str, host: &str) -> BTreeSet<String> {
    let hosts = |text| {
        addresses(text).filter(|(_, host, _)| !is_wildcard(host)).map(|(_, host, _)| host.trim_matches(['[', ']']))
    };
    let own = hosts(listeners).chain([host]).flat_map(|name| (name, 0).to_socket_addrs().into_iter().flatten());
    let named = hosts(listeners).chain(hosts(advertised)).chain(["localhost", "127.0.0.1", "::1", host]);
    named.map(str::to_owned).chain(own.map(|address| address.ip().to_string())).collect()
}

/// Names that no listener advertises, such as those of a load balancer or of a Service in Kubernetes.
fn shared_names(given: &Settings) -> Vec<String> {
    let is_host_name = |name: &&str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
    };
    let listed = given.get("ottla.http.host.names").unwrap_or_default();
    listed.split(',').map(str::trim).filter(is_host_name).map(str::to_owned).collect()
}

pub(super) fn host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() { "localhost".to_owned() } else { name }
}

fn librdkafka_properties(secrets: &Secrets, trust_store: &str) -> String {
    let password = &secrets.admin_password;
    format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.username={ADMIN}\nsasl.password={password}\nssl.ca.location={trust_store}\n"
    )
}

/// For Java's client and Ottla's tools. It names no other file, so a copy works everywhere.
fn client_properties(secrets: &Secrets) -> String {
    let authority = secrets.authority_certificate.trim().replace('\n', " ");
    let password = &secrets.admin_password;
    format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN} required username=\"{ADMIN}\" password=\"{password}\";\nssl.truststore.type=PEM\nssl.truststore.certificates={authority}\n"
    )
}

fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Replaces a file that only this user can read.
fn write(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension("new");
    let _ = fs::remove_file(&new);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(new, path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn apply(settings: &mut Settings, folder: &Path, token: Option<&str>) -> Result<(), SecureError> {
        super::apply(settings, folder, token, false)
    }

    #[test]
    fn the_first_start_of_a_cluster_decides_on_the_controller_port() {
        let listeners = |folder: &Path, token: Option<&str>, is_cluster: bool| {
            let mut given = settings(&[("listeners", "SASL_SSL://:5,OUTSIDE://:6")]);
            add_controller_listener(&mut given, folder, token, is_cluster).unwrap();
            super::apply(&mut given, folder, token, is_cluster).unwrap();
            given.get("listeners").unwrap().to_owned()
        };

        for (is_cluster, end) in [(true, "CONTROLLER://:7"), (false, "CONTROLLER://:9093")] {
            let [first, second] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            assert!(listeners(first.path(), None, is_cluster).ends_with(end));
            assert!(listeners(first.path(), None, !is_cluster).ends_with(end));

            let token = fs::read_to_string(first.path().join("secure/token")).unwrap();
            assert!(listeners(second.path(), Some(&token), false).ends_with(end));
        }
    }

    #[test]
    fn later_starts_and_other_nodes_have_the_same_secrets() {
        let [first, second] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let start = |folder: &Path, token: Option<&str>| {
            let mut settings = Settings::default();
            apply(&mut settings, folder, token).map(|()| settings)
        };
        let jaas = "listener.name.sasl_ssl.plain.sasl.jaas.config";
        let one = start(first.path(), None).unwrap();
        assert_eq!(start(first.path(), None).unwrap().get(jaas), one.get(jaas));
        let token = fs::read_to_string(first.path().join("secure/token")).unwrap();
        let two = start(second.path(), Some(&token)).unwrap();
        assert_eq!((two.get(jaas), two.cluster_id()), (one.get(jaas), one.cluster_id()));
        for name in ["token", "node.pem", "client.properties", "librdkafka.properties"] {
            let mode = fs::metadata(first.path().join("secure").join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
        assert!(matches!(start(&first.path().join("x"), Some("nonsense")), Err(SecureError::Token(_))));
    }

    #[test]
    fn a_broker_with_records_keeps_its_cluster_and_its_id() {
        let folder = tempfile::tempdir().unwrap();
        meta_properties::write(folder.path(), &MetaProperties::new("5L6g3nShT-eMCtK--X86sw", 7)).unwrap();
        let mut settings = Settings::default();
        apply(&mut settings, folder.path(), None).unwrap();
        assert_eq!((settings.cluster_id(), settings.get("node.id")), (Some("5L6g3nShT-eMCtK--X86sw"), Some("7")));
    }

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        let mut settings = Settings::default();
        for (name, value) in pairs {
            settings.set(*name, *value, Origin::Override);
        }
        settings
    }

    #[test]
    fn the_token_has_the_real_id_of_the_cluster_and_the_present_address_of_its_first_node() {
        let [first, second] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        for advertised in ["CONTROLLER://old:1", "SASL_SSL://outside:2,CONTROLLER://new:3"] {
            let mut one = settings(&[("advertised.listeners", advertised)]);
            one.set_cluster_id("MkU3OEVBNTcwNTJENDM2Qg");
            apply(&mut one, first.path(), None).unwrap();
        }
        let token = fs::read_to_string(first.path().join("secure/token")).unwrap();
        // The second node needs the token only once.
        for token in [Some(token.as_str()), None] {
            let mut two = Settings::default();
            two.set_cluster_id(APACHE_CLUSTER_ID);
            apply(&mut two, second.path(), token).unwrap();
            assert_eq!(two.cluster_id(), Some("MkU3OEVBNTcwNTJENDM2Qg"));
            assert_eq!(two.get("controller.quorum.bootstrap.servers"), Some("new:3"));
        }
    }

    #[test]
    fn own_settings_get_what_nodes_need() {
        let folder = tempfile::tempdir().unwrap();
        let mut given = settings(&[("listeners", "SASL_SSL://0.0.0.0:1"), ("super.users", "User:ann")]);
        apply(&mut given, folder.path(), None).unwrap();
        assert_eq!(given.get("listeners"), Some("SASL_SSL://0.0.0.0:1,CONTROLLER://:9093"));
        assert_eq!(given.get("super.users"), Some("User:node;User:ann"));
        assert!(names("SASL_SSL://127.0.0.9:1", "", "localhost").contains("127.0.0.9"));
    }

    #[test]
    fn the_folder_may_come_from_a_provider() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("place"), "/records").unwrap();
        let given = settings(&[
            ("config.providers", "dir"),
            ("config.providers.dir.class", "org.apache.kafka.common.config.provider.DirectoryConfigProvider"),
            ("log.dirs", &format!("${{dir:{}:place}}/one,/two", folder.path().display())),
        ]);
        assert_eq!(data_folder(&given), Path::new("/records/one"));
    }

    #[test]
    fn the_secrets_are_found_after_the_order_of_log_directories_has_changed() {
        let [first, second] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let given = settings(&[("log.dirs", &format!("{}, {}", second.path().display(), first.path().display()))]);
        assert_eq!(data_folder(&given), second.path());
        apply(&mut Settings::default(), first.path(), None).unwrap();
        assert_eq!(data_folder(&given), first.path());
        fs::remove_file(first.path().join("secure/token")).unwrap();
        assert_eq!(data_folder(&given), first.path(), "also during a rotation");
    }

    #[test]
    fn a_start_without_the_switch_is_refused_until_the_keys_are_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let open = settings(&[("log.dirs", folder.path().to_str().unwrap())]);
        let check = |settings: &Settings| check_not_forgotten(&BrokerConfig::new(settings.clone()).unwrap());
        assert!(check(&open).is_ok());
        let mut closed = open.clone();
        apply(&mut closed, folder.path(), None).unwrap();
        assert!(check(&closed).is_ok());
        assert!(matches!(check(&open), Err(SecureError::Forgotten(_))));
        fs::remove_dir_all(folder.path().join("secure")).unwrap();
        assert!(check(&open).is_ok());
    }

    #[test]
    fn nobody_opens_it_by_another_setting() {
        let folder = tempfile::tempdir().unwrap();
        let mut settings = Settings::default();
        settings.set("listeners", "PLAINTEXT://:9092", Origin::Override);
        assert!(matches!(apply(&mut settings, folder.path(), None), Err(SecureError::Listeners)));
    }
}
