//! `zookeeper-server-start` and `zookeeper-server-stop`, for scripts from before Kafka 4 that start a ZooKeeper first.
//! Ottla needs none.

use std::sync::mpsc;

use crate::common::interrupt::Interrupt;
use crate::grammar::options::{Grammar, Opt, Parsed};
use crate::{Fault, Terminal, Tool};

const DAEMON: Opt = Opt::flag("daemon", "Ignored.");

pub(crate) static START: Tool = Tool {
    name: "zookeeper-server-start",
    about: "Replaces ZooKeeper, which Kafka does not need any more. Only waits until it is stopped.",
    grammar: Grammar::Jopt(&[DAEMON]),
    run: start,
};

pub(crate) static STOP: Tool = Tool {
    name: "zookeeper-server-stop",
    about: "Does nothing: there is no ZooKeeper.",
    grammar: Grammar::Jopt(&[]),
    run: stop,
};

fn start(_: &Parsed, terminal: &mut Terminal) -> Result<u8, Fault> {
    terminal.line("Ottla does not need ZooKeeper, like Kafka since version 4. Nothing was started; this process only waits until it is stopped.");
    terminal.flush();
    let (sender, stopped) = mpsc::channel::<()>();
    let interrupt = Interrupt::listen(move || {
        // The main thread may have ended already.
        let _ = sender.send(());
    })?;
    // An error means that no signal can arrive any more, so the tool can end.
    let _ = stopped.recv();
    Ok(interrupt.code().unwrap_or(0))
}

fn stop(_: &Parsed, terminal: &mut Terminal) -> Result<u8, Fault> {
    terminal.line("No zookeeper server to stop");
    Ok(1)
}
