//! Chooses which record files to copy in order to free space. No IO.

use crate::index::values::FileValue;

/// A store may waste an eighth of the size of its live records.
const ALLOWED_WASTE: u64 = 8;

/// What the choice depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Need {
    /// This much waste is always accepted.
    pub slack_bytes: u64,
    /// One choice copies at most this many live bytes.
    pub most_bytes: u64,
    /// Whether the disk is nearly full. Then no waste is accepted.
    pub is_urgent: bool,
    /// A copy must free at least this part of what it reads.
    pub least_gain_percent: u64,
}

/// Returns the full files whose live runs should be copied, so that the files can be deleted. The emptiest come first. Returns nothing while little is wasted.
///
/// The emptiest files are usually the oldest ones of topics with a short retention. A file that has lost most of its records is cheap to copy, and a file that
/// is still full will soon be empty without a copy.
pub(crate) fn victims<'a>(files: impl Iterator<Item = (u64, &'a FileValue)>, need: Need) -> Vec<u64> {
    // Dead files need no copy.
    let files = files.filter(|(_, file)| file.live_bytes > 0);
    let mut files: Vec<(u64, u64, u64)> =
        files.map(|(file_id, file)| (file_id, file.live_bytes, file.length_bytes.max(file.live_bytes))).collect();
    let live_bytes: u64 = files.iter().map(|(_, live, _)| live).sum();
    let wasted_bytes: u64 = files.iter().map(|(_, live, length)| length - live).sum();
    let allowed_bytes = if need.is_urgent { 0 } else { live_bytes / ALLOWED_WASTE + need.slack_bytes };
    let mut to_win_bytes = wasted_bytes.saturating_sub(allowed_bytes);
    let worth = |live: u64, length: u64| {
        u128::from(length - live) * 100 >= u128::from(length) * u128::from(need.least_gain_percent)
    };
    files.retain(|(_, live, length)| worth(*live, *length));
    files.sort_by_key(|(file_id, live, length)| {
        (u128::from(*live) * 1_000_000 / u128::from((*length).max(1)), *file_id)
    });
    let (mut chosen, mut copied_bytes) = (Vec::new(), 0);
    for (file_id, live, length) in files {
        if to_win_bytes == 0 || (copied_bytes > 0 && copied_bytes + live > need.most_bytes) {
            break;
        }
        chosen.push(file_id);
        copied_bytes += live;
        to_win_bytes = to_win_bytes.saturating_sub(length - live);
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(files: &[(u64, u64)], need: Need) -> Vec<u64> {
        let values: Vec<FileValue> = files
            .iter()
            .map(|(live_bytes, length_bytes)| FileValue {
                salt: 0,
                live_bytes: *live_bytes,
                length_bytes: *length_bytes,
            })
            .collect();
        victims((1..).zip(&values), need)
    }

    const NEED: Need = Need { slack_bytes: 100, most_bytes: 1000, is_urgent: false, least_gain_percent: 25 };

    #[test]
    fn little_waste_is_left_alone() {
        assert_eq!(choose(&[(1000, 1000), (900, 1000), (0, 1000)], NEED), Vec::<u64>::new());
        assert_eq!(choose(&[(400, 1000), (1000, 1000)], Need { slack_bytes: 1000, ..NEED }), Vec::<u64>::new());
    }

    #[test]
    fn the_emptiest_files_go_first_until_enough_is_won() {
        let files = [(1000, 1000), (300, 1000), (10, 1000), (200, 1000), (1000, 1000)];
        // 2490 bytes are wasted, and 413 are allowed.
        assert_eq!(choose(&files, NEED), [3, 4, 2]);
        assert_eq!(choose(&files, Need { most_bytes: 250, ..NEED }), [3, 4]);
        // At least one file is chosen, whatever its size.
        assert_eq!(choose(&files, Need { most_bytes: 1, ..NEED }), [3]);
    }

    #[test]
    fn in_need_nearly_full_files_are_copied_too() {
        let files = [(850, 1000), (950, 1000)];
        assert_eq!(choose(&files, NEED), Vec::<u64>::new());
        let urgent = Need { is_urgent: true, least_gain_percent: 10, most_bytes: 2000, ..NEED };
        assert_eq!(choose(&files, urgent), [1]);
        assert_eq!(choose(&files, Need { least_gain_percent: 5, ..urgent }), [1, 2]);
    }
}
