//! A program written against the library of 0.2.0. If this does not compile any more, the programs of users break too.
//! Add what a release adds, and change nothing else.

use ottla::{EmbeddedBroker, NodeError};
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const _: fn(&'static str) -> ExitCode = ottla::run;
const _: fn(&EmbeddedBroker) -> &str = EmbeddedBroker::bootstrap;
const _: fn(&EmbeddedBroker) -> &Path = EmbeddedBroker::folder;
const _: fn(&NodeError) -> bool = NodeError::is_refusal;

fn is<T>(_: T) {}

fn is_error(_: impl std::error::Error + Send + Sync + 'static) {}

fn can_be_shared(_: &(impl Send + Sync + Unpin + 'static)) {}

/// Without `_` and `..`, because a caller's `match` may have none.
fn take_apart(error: NodeError) {
    match error {
        NodeError::Directory { path, source } => is::<(PathBuf, io::Error)>((path, source)),
        NodeError::Config(source) => is_error(source),
        NodeError::LogLevels(source) => is_error(source),
        NodeError::Meta(source) => is_error(source),
        NodeError::Adopt(source) => is_error(source),
        NodeError::Door(source) => is_error(source),
        NodeError::Net(source) => is_error(source),
        NodeError::OpenStore(source) => is_error(source),
        NodeError::Store(source) => is_error(source),
        NodeError::Quorum(source) => is_error(source),
        NodeError::Cluster(source) => is_error(source),
        NodeError::NoClusterId => is_error(NodeError::NoClusterId),
        NodeError::Declaration(source) => is_error(source),
        NodeError::Bucket(why) | NodeError::Registration(why) => is::<String>(why),
        NodeError::MetricsAddress { address, source } => is::<(String, io::Error)>((address, source)),
        NodeError::MetricsPort { port, address } => is::<(u16, String)>((port, address)),
        NodeError::RegistryAddress(source) => is::<io::Error>(source),
        NodeError::Io { what, source } => is::<(&'static str, io::Error)>((what, source)),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_written_for_0_2_0_still_works() {
    let started: Result<EmbeddedBroker, NodeError> = EmbeddedBroker::start().await;
    let broker = started.unwrap();
    can_be_shared(&broker);
    assert!(std::net::TcpStream::connect(broker.bootstrap()).is_ok());

    let folder = broker.folder().to_owned();
    broker.stop().await;
    assert!(!folder.exists());

    let overrides: &[(&str, &str)] = &[("num.partitions", "many")];
    let Err(error) = EmbeddedBroker::start_with(overrides).await else { panic!("an invalid value was accepted") };
    assert!(error.is_refusal());
    take_apart(error);
}
