//! For tests that compare a page of the documentation with a table in the code.

use std::path::Path;
use std::{env, fs};

const RENEW: &str = "OTTLA_RENEW_DOCS=1 scripts/cargo.sh test -p ottla-base --lib reference_is_current";

/// Fails if the page differs from what `generate` makes of it. With `OTTLA_RENEW_DOCS`, writes the page instead.
pub fn check_or_renew(page: &str, generate: impl FnOnce(&str) -> String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(page);
    let found = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let wanted = generate(&found);
    if env::var_os("OTTLA_RENEW_DOCS").is_some() {
        fs::write(&path, wanted).unwrap();
    } else {
        let line = found.lines().zip(wanted.lines()).take_while(|(found, wanted)| found == wanted).count() + 1;
        assert!(found == wanted, "{page} differs from the code's table in line {line}. To renew it, run: {RENEW}");
    }
}
