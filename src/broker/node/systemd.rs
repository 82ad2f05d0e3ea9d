//! Reports the node's progress to systemd (`Type=notify`, sd_notify(3)), so that `systemctl start` returns when clients
//! are served.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use tracing::warn;

/// The environment variable with the name of systemd's socket. Not set if systemd does not wait for messages.
const VARIABLE: &str = "NOTIFY_SOCKET";

pub(super) fn notify_ready() {
    notify("READY=1\nSTATUS=serving clients");
}

pub(super) fn notify_stopping() {
    notify("STOPPING=1\nSTATUS=writing everything to disk");
}

fn notify(state: &str) {
    let Some(name) = std::env::var_os(VARIABLE).filter(|name| !name.is_empty()) else { return };
    if let Err(error) = send(&name, state) {
        warn!(socket = %name.display(), %error, "cannot report the progress to systemd");
    }
}

/// A name that begins with `@` is in Linux's abstract namespace.
fn send(name: &OsStr, state: &str) -> io::Result<()> {
    let address = match name.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(name)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_kinds_of_names_are_reached() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let abstract_name = format!("ottla-{}", std::process::id());
        let abstract_address = SocketAddr::from_abstract_name(&abstract_name).unwrap();
        for (socket, name) in [
            (UnixDatagram::bind(&path).unwrap(), path.into_os_string()),
            (UnixDatagram::bind_addr(&abstract_address).unwrap(), format!("@{abstract_name}").into()),
        ] {
            send(&name, "READY=1").unwrap();
            let mut message = [0; 64];
            let count = socket.recv(&mut message).unwrap();
            assert_eq!(&message[..count], b"READY=1", "{}", name.display());
        }
        assert!(send(OsStr::new("/nowhere/notify"), "READY=1").is_err());
    }
}
