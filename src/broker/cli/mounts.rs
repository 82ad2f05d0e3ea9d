//! The volumes and folders that are mounted into this container or systemd unit.

use std::path::{Path, PathBuf};

/// The Dockerfile's `VOLUME`s. They are mounted even if the user has asked for nothing.
const DECLARED: [&str; 2] = ["/var/lib/kafka/data", "/kafka"];

#[derive(Debug, Default)]
pub(super) struct Mounts(Vec<Mount>);

#[derive(Debug)]
struct Mount {
    point: PathBuf,
    /// Whether the user has mounted it, and it can keep records.
    is_volume: bool,
    /// Whether it is one of [`DECLARED`], and has no name.
    is_declared: bool,
    /// The systemd unit whose `PrivateTmp` this is.
    unit: Option<String>,
}

impl Mounts {
    pub fn of_this_process() -> Self {
        Self::parse(&std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default())
    }

    pub fn parse(mountinfo: &str) -> Self {
        Self(mountinfo.lines().filter_map(Mount::parse).collect())
    }

    /// Whether files at this path go to a volume of the user.
    pub fn keeps(&self, path: impl AsRef<Path>) -> bool {
        self.innermost(path.as_ref()).is_some_and(|mount| mount.is_volume)
    }

    /// The image's anonymous volume that has this path, if it hides a folder in a volume of the user.
    pub fn hiding_volume(&self, path: &Path) -> Option<&Path> {
        let mount = self.innermost(path).filter(|mount| mount.is_declared)?;
        self.keeps(mount.point.parent()?).then_some(&mount.point)
    }

    /// The systemd unit at whose stop the files at this path are deleted.
    pub fn private_to(&self, path: &Path) -> Option<&str> {
        self.innermost(path)?.unit.as_deref()
    }

    fn innermost(&self, path: &Path) -> Option<&Mount> {
        let above = self.0.iter().filter(|mount| path.starts_with(&mount.point));
        above.max_by_key(|mount| mount.point.as_os_str().len())
    }

    pub fn has(&self, point: &Path) -> bool {
        self.0.iter().any(|mount| mount.point == point)
    }

    pub fn volumes(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().filter(|mount| mount.is_volume).map(|mount| mount.point.as_path())
    }
}

impl Mount {
    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split(' ').skip(3);
        let source = fields.next()?;
        let point = fields.next()?;
        let is_writable = fields.next()?.starts_with("rw");

        // Engines name an anonymous volume by 64 hexadecimal digits.
        let name = source.trim_end_matches("/_data").rsplit('/').next()?;
        let is_anonymous = name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_declared = is_anonymous && DECLARED.contains(&point);
        let is_of_image = point == "/" || is_declared;

        let is_volume = is_writable && !is_of_image && point != "/tmp";
        Some(Self { point: point.replace("\\040", " ").into(), is_volume, is_declared, unit: unit_of(source) })
    }
}

/// systemd names the folder of `PrivateTmp` so: `systemd-private-BOOT_ID-UNIT-RANDOM`.
fn unit_of(source: &str) -> Option<String> {
    let name = source.split('/').find_map(|name| name.strip_prefix("systemd-private-"))?;
    let (_boot_id, rest) = name.split_once('-')?;
    rest.rsplit_once('-').map(|(unit, _random)| unit.to_owned())
}

#[cfg(test)]
impl Mounts {
    /// A container of Ottla's image, with named volumes at these paths.
    pub fn with(volumes: &[&str]) -> Self {
        let line =
            |name: &str, point: &str| format!("3 1 8:1 /docker/volumes/{name}/_data {point} rw - ext4 /dev/a rw\n");
        let declared =
            DECLARED.iter().filter(|point| !volumes.contains(point)).map(|point| line(&"a1".repeat(32), point));
        Self::parse(&declared.chain(volumes.iter().map(|point| line("data", point))).collect::<String>())
    }
}
