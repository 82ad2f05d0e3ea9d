//! In the container image, the program runs as the user who has written the volume. So it can write there, and Kafka
//! can use the volume again.
//!
//! The image's user is not root, but the program's file permits the capability to change the user. Each process uses it
//! or gives it up before anything else. It can only become a user as whom a broker has run on a folder of this container.

use rustix::fs::{Access, access};
use rustix::process::{DumpableBehavior, geteuid, set_dumpable_behavior};
use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use super::data_folder;
use crate::config::kafka_folder::home_of;
use crate::config::{Settings, meta_properties};

/// `USER` in the Dockerfile. Any other user was chosen on purpose, and stays.
const IMAGE_USER: u32 = 1000;
const CAP_SETUID: u32 = 1 << 7;
const LOG_DIRS_VARIABLES: [&str; 3] = ["KAFKA_LOG_DIRS", "KAFKA_LOGS_DIRS", "KAFKA_CFG_LOG_DIRS"];
/// The broker may ignore these: see [`data_folder::is_named`].
const LOG_DIR_VARIABLES: [&str; 2] = ["KAFKA_LOG_DIR", "KAFKA_CFG_LOG_DIR"];
const ID_VARIABLES: [&str; 4] = ["KAFKA_NODE_ID", "KAFKA_CFG_NODE_ID", "KAFKA_BROKER_ID", "KAFKA_CFG_BROKER_ID"];
/// Where users of apache/kafka and bitnami put their own settings.
const MOUNTED_FILES: [&str; 4] = [
    "/opt/bitnami/kafka/config/server.properties",
    "/opt/kafka/config/server.properties",
    "/mnt/shared/config/server.properties",
    "/bitnami/kafka/config/server.properties",
];
/// Enough for any meta.properties.
const MOST_READ_BYTES: u64 = 4096;
/// Set for the process without the capability. A sandbox that grants it again must not cause an endless loop.
const GIVEN_UP: &str = "OTTLA_CAPABILITY_GIVEN_UP";

/// In the image, starts this program again: as the volume's owner, or without the capability. Nothing less would do,
/// because the allocator's threads run already, and each thread has its own user and capabilities.
pub(super) fn follow() -> io::Result<()> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    if !status.contains(&format!("CapPrm:\t{CAP_SETUID:016x}\nCapEff:\t{:016x}\n", 0)) {
        return Ok(());
    }
    if env::var_os(GIVEN_UP).is_some() {
        return set_capabilities(0);
    }
    let mut again = this_command()?;
    let may_change = geteuid().as_raw() == IMAGE_USER && !status.contains("NoNewPrivs:\t1");
    if may_change && let Some(owner) = folders().iter().find_map(|folder| other_owner(folder)) {
        set_capabilities(CAP_SETUID)?;
        call(libc::SYS_setresuid, [owner; 3])?;
    } else {
        set_capabilities(0)?;
        call(libc::SYS_prctl, [libc::PR_SET_NO_NEW_PRIVS.unsigned_abs(), 1, 0])?;
        again.env(GIVEN_UP, "true");
    }
    Err(again.exec())
}

/// With all variables. The C library hides some from a process with a capability, such as TMPDIR and RES_OPTIONS.
fn this_command() -> io::Result<Command> {
    let (mut command, mut words) = (Command::new(env::current_exe()?), env::args_os());
    command.arg0(words.next().unwrap_or_default()).args(words);
    // Otherwise only root may read the file.
    set_dumpable_behavior(DumpableBehavior::Dumpable)?;
    let variables = fs::read("/proc/self/environ").unwrap_or_default();
    set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    for variable in variables.split(|byte| *byte == 0) {
        let mut parts = variable.splitn(2, |byte| *byte == b'=').map(OsStr::from_bytes);
        command.envs(parts.next().zip(parts.next()));
    }
    Ok(command)
}

/// The data folders that this process may mean: those that its arguments and settings name, or else the usual ones.
fn folders() -> Vec<PathBuf> {
    let mut lists = values_of(&LOG_DIRS_VARIABLES);
    let mut folders = Vec::new();
    for path in env::args_os().skip(1).map(PathBuf::from).chain(MOUNTED_FILES.map(PathBuf::from)) {
        let mut settings = Settings::default();
        if path.is_dir() {
            folders.push(path);
        } else if path.extension().is_some_and(|end| end == "properties")
            && path.is_file()
            && settings.load_file(&path).is_ok()
        {
            lists.extend(settings.get("log.dirs").or(settings.get("log.dir")).map(str::to_owned));
        }
    }

    let of_log_dir = values_of(&LOG_DIR_VARIABLES);
    if lists.is_empty() {
        let own_id = values_of(&ID_VARIABLES).iter().filter_map(|id| id.trim().parse().ok()).find(|id| *id >= 0);
        // The start looks again, and reports a folder that does not answer.
        let earlier = data_folder::left_by_kafka().unwrap_or_default();
        folders.extend(earlier.filter(|earlier| stays_in_use(earlier, &of_log_dir, own_id)));
    }
    lists.extend(of_log_dir);
    folders.extend(lists.iter().flat_map(|list| list.split(',')).map(|folder| PathBuf::from(folder.trim())));
    folders
}

fn values_of(variables: &[&str]) -> Vec<String> {
    variables.iter().filter_map(|name| env::var(name).ok()).collect()
}

/// Whether the broker takes Kafka's earlier folder, whatever the variables for `log.dir` say.
fn stays_in_use(earlier: &Path, of_log_dir: &[String], own_id: Option<i32>) -> bool {
    of_log_dir.iter().all(|given| matches!(data_folder::leaves_behind(given, earlier, own_id), Ok(true)))
}

/// The user as whom a broker has run in the folder, if this process cannot write that user's files.
fn other_owner(folder: &Path) -> Option<u32> {
    let paths = [folder.join(meta_properties::FILE), home_of(folder).join(meta_properties::FILE)];
    let path = paths.into_iter().find(|path| path.exists())?;
    if access(&path, Access::WRITE_OK) != Err(rustix::io::Errno::ACCESS) {
        return None;
    }
    // Neither a link nor a new name must pass off another file of that user as a broker's.
    let file = fs::OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path).ok()?;
    let facts = file.metadata().ok().filter(|facts| facts.is_file() && facts.mode() & 0o002 == 0)?;
    let text = io::read_to_string(file.take(MOST_READ_BYTES)).ok()?;
    let has = |key: &str| text.lines().any(|line| line.starts_with(key));
    let is_of_broker = has("version=") && (has("node.id=") || has("broker.id="));
    Some(facts.uid()).filter(|owner| is_of_broker && *owner != IMAGE_USER)
}

/// Sets the effective and the permitted capabilities of this thread.
#[allow(unsafe_code, reason = "there is no safe call for it")]
fn set_capabilities(bits: u32) -> io::Result<()> {
    const VERSION_3: u32 = 0x2008_0522;
    let (mut header, sets) = ([VERSION_3, 0], [bits, bits, 0, 0, 0, 0]);
    // SAFETY: in this version, the call uses a header of two numbers and reads two times three sets.
    let result = unsafe { libc::syscall(libc::SYS_capset, header.as_mut_ptr(), sets.as_ptr()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// A system call for this thread whose arguments are numbers.
#[allow(unsafe_code, reason = "the safe calls change all threads")]
fn call(number: libc::c_long, arguments: [u32; 3]) -> io::Result<()> {
    let ([first, second, third], unused) = (arguments.map(u64::from), 0_u64);
    // SAFETY: both calls of this file use no memory.
    let result = unsafe { libc::syscall(number, first, second, third, unused, unused) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafkas_earlier_folder_counts_while_the_variables_folder_is_unused() {
        let earlier = tempfile::tempdir().unwrap();
        fs::write(earlier.path().join(meta_properties::FILE), "version=1\ncluster.id=c\nnode.id=1\n").unwrap();
        let given = tempfile::tempdir().unwrap();
        let of_log_dir = [given.path().to_str().unwrap().to_owned()];

        assert!(stays_in_use(earlier.path(), &[], Some(2)));
        assert!(stays_in_use(earlier.path(), &of_log_dir, None));
        assert!(stays_in_use(earlier.path(), &of_log_dir, Some(1)));
        assert!(!stays_in_use(earlier.path(), &of_log_dir, Some(2)));

        fs::write(given.path().join(meta_properties::OWN), "").unwrap();
        assert!(!stays_in_use(earlier.path(), &of_log_dir, Some(1)));
    }
}
