//! How much memory this process may use.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

const CONTROL_GROUPS: &str = "/sys/fs/cgroup";

/// The memory of the machine or the limit of a control group around this process (of a container, for example), whichever is
/// smaller. 1 GiB if neither can be read.
pub fn memory_bytes() -> u64 {
    static BYTES: LazyLock<u64> = LazyLock::new(|| {
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let limit = limit_bytes(Path::new(CONTROL_GROUPS), &groups);
        let machine = fs::read_to_string("/proc/meminfo").ok().and_then(|text| {
            let line = text.lines().find(|line| line.starts_with("MemTotal:"))?;
            line.split_whitespace().nth(1)?.parse::<u64>().ok().map(|kib| kib * 1024)
        });
        [limit, machine].into_iter().flatten().min().unwrap_or(1 << 30)
    });
    *BYTES
}

/// The lowest memory limit of this process's group and the groups around it. `groups` is the text of /proc/self/cgroup. Inside a container, its
/// path may be that of the host. Then only the root exists here, with the container's limit.
fn limit_bytes(root: &Path, groups: &str) -> Option<u64> {
    let of_line = |line: &str| {
        let mut fields = line.splitn(3, ':');
        let (_, controllers, path) = (fields.next()?, fields.next()?, fields.next()?);
        let (root, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        let own = Path::new(path.trim_start_matches('/'));
        own.ancestors()
            .filter_map(|group| fs::read_to_string(root.join(group).join(file)).ok()?.trim().parse().ok())
            .min()
    };
    groups.lines().filter_map(of_line).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_around_the_process_counts() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let limit = |groups: &str| limit_bytes(root.path(), groups);
        assert_eq!(limit("0::/system.slice/ottla.service\n"), None);
        write("system.slice/ottla.service/memory.max", "max\n");
        assert_eq!(limit("0::/system.slice/ottla.service\n"), None);
        write("system.slice/memory.max", "3000\n");
        assert_eq!(limit("0::/system.slice/ottla.service\n"), Some(3000));
        write("system.slice/ottla.service/memory.max", "2000\n");
        assert_eq!(limit("0::/system.slice/ottla.service\n"), Some(2000));
        // A container sees its own group as the root, with or without the host's path.
        write("memory/memory.limit_in_bytes", "1000\n");
        assert_eq!(limit("9:cpu,cpuacct:/docker/1f\n8:memory:/docker/1f\n0::/docker/1f\n"), Some(1000));
        assert_eq!(limit("8:memory:/\n"), Some(1000));
    }
}
