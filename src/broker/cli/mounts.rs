//! The volumes and folders that are mounted into this container.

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
        let above = self.0.iter().filter(|mount| path.as_ref().starts_with(&mount.point));
        above.max_by_key(|mount| mount.point.as_os_str().len()).is_some_and(|mount| mount.is_volume)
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
        let is_of_image = point == "/" || (is_anonymous && DECLARED.contains(&point));

        let is_volume = is_writable && !is_of_image && point != "/tmp";
        Some(Self { point: point.replace("\\040", " ").into(), is_volume })
    }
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
