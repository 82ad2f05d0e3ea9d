//! Tests for the rules of the source code: which room may import which, the length of files, forbidden calls, and
//! the order of folders. They read the sources as text.
//!
//! The exceptions to a rule are listed next to it, each with a reason. An exception that is no longer needed is an
//! error.

// These tests fail by panicking.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The rooms from top to bottom. A room may import only those in lower rows, not those in its own row.
const LAYERS: &[&[&str]] = &[
    // For tests only, so it may import everything.
    &["sim"],
    &["embedded"],
    &["node"],
    &["web"],
    &["console"],
    &["status"],
    &["cli", "net"],
    &["adopt"],
    &["tools"],
    &["api"],
    &["share", "transaction", "registry"],
    &["group"],
    &["coordinator", "archive"],
    &["replica"],
    &["peers"],
    &["cluster", "log", "client"],
    &["security", "bucket"],
    &["store", "protocol"],
    &["config", "metrics"],
    &["types", "schema"],
];

/// Large rooms, with their folders from top to bottom. A folder may import only those after it.
const FOLDER_LAYERS: &[(&str, &[&str])] = &[
    (
        "api",
        &[
            "transactions",
            "groups",
            "share_groups",
            "nodes",
            "topics",
            "records",
            "configs",
            "users",
            "telemetry",
            "request",
        ],
    ),
    ("store", &["recovery", "write", "reclaim", "read", "index", "format", "io"]),
    ("cluster", &["controller", "quorum", "decide", "metadata"]),
];

/// (file, room that it imports against the rule, reason).
const IMPORT_EXCEPTIONS: &[(&str, &str, &str)] = &[];

/// Rooms that `api` must not import although they are lower. It uses them through `replica` and `cluster`.
const HIDDEN_FROM_API: &[&str] = &["store"];

/// (file, reason).
const API_EXCEPTIONS: &[(&str, &str)] = &[
    ("api/request/error_code.rs", "maps every layer's errors to Kafka's codes, the store's too"),
    ("api/nodes/describe_log_dirs.rs", "a log directory is a store: it tells of its health and space"),
];

/// Maximum number of lines in a file, including tests.
const MAX_LINES: usize = 800;

/// (file, reason).
const LENGTH_EXCEPTIONS: &[(&str, &str)] = &[("protocol/schema/responses.rs", "a table that a script writes")];

/// These rooms handle bytes from the network or the disk, so they must not panic.
const NO_PANIC_ROOMS: &[&str] = &[
    "adopt",
    "web",
    "console",
    "net",
    "api",
    "share",
    "registry",
    "group",
    "coordinator",
    "replica",
    "cluster",
    "bucket",
    "archive",
    "log",
    "client",
    "security",
    "tools",
    "store",
    "protocol",
];

const PANICS: &[&str] = &[".unwrap()", ".expect(", "panic!(", "unreachable!(", ".unwrap_err()", ".expect_err("];

/// (file, call, why it cannot panic).
const PANIC_EXCEPTIONS: &[(&str, &str, &str)] = &[];

struct Source {
    /// The path below `src`, with slashes.
    file: String,
    /// The path from its room on: without the crate, unless the crate is one room.
    path: String,
    text: String,
    /// The text without comments, strings and tests.
    code: String,
}

impl Source {
    fn room(&self) -> &str {
        let first = self.path.split('/').next().unwrap_or_default();
        first.strip_suffix(".rs").unwrap_or(first)
    }
}

/// All sources below `src`. For files that only tests use, `code` is empty.
fn sources() -> &'static [Source] {
    static SOURCES: LazyLock<Vec<Source>> = LazyLock::new(read_sources);
    &SOURCES
}

fn read_sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = Vec::new();
    collect(&root, &mut files);
    files.sort();
    let mut sources: Vec<Source> = files
        .iter()
        .map(|file| {
            let text = fs::read_to_string(file).unwrap();
            let file = file.strip_prefix(&root).unwrap().to_string_lossy().replace('\\', "/");
            let path = match file.split_once('/') {
                Some((name, rest)) if layer(name).is_none() || rest.starts_with("sim/") => rest.to_owned(),
                _ => file.clone(),
            };
            let code = if file == "tidy.rs" { String::new() } else { without_tests(&plain_code(&text)) };
            Source { file, path, text, code }
        })
        .collect();
    let test_only: BTreeSet<String> = sources.iter().flat_map(test_modules).collect();
    for source in &mut sources {
        if test_only
            .iter()
            .any(|module| source.file == format!("{module}.rs") || source.file.starts_with(&format!("{module}/")))
        {
            source.code.clear();
        }
    }
    assert!(sources.len() > 20, "the sources were not found");
    sources
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

/// Paths (without `.rs`) of the modules that a file declares for tests only.
fn test_modules(source: &Source) -> Vec<String> {
    let plain = plain_code(&source.text);
    let folder = ["/mod.rs", "/lib.rs", ".rs"].iter().find_map(|end| source.file.strip_suffix(end)).unwrap();
    let declarations = plain.split("#[cfg(test)]").skip(1).filter_map(|rest| {
        let rest = rest.trim_start().trim_start_matches("pub(crate) ").trim_start_matches("pub ");
        let (name, _) = rest.strip_prefix("mod ")?.split_once([';', '{'])?;
        let is_file = rest.find(';').unwrap_or(usize::MAX) < rest.find('{').unwrap_or(usize::MAX);
        is_file.then(|| format!("{folder}/{}", name.trim()))
    });
    declarations.collect()
}

/// The text without comments and literals. What only the tests of other crates use counts as a test.
fn plain_code(text: &str) -> String {
    without_text(&text.replace(r#"#[cfg(any(test, feature = "testing"))]"#, "#[cfg(test)]"))
}

/// Replaces comments, string literals and character literals by spaces. The number of lines stays the same.
fn without_text(text: &str) -> String {
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    let blank =
        |out: &mut Vec<u8>, part: &[u8]| out.extend(part.iter().map(|b| if *b == b'\n' { b'\n' } else { b' ' }));
    while at < bytes.len() {
        let rest = &bytes[at..];
        let end = if rest.starts_with(b"//") {
            rest.iter().position(|b| *b == b'\n').unwrap_or(rest.len())
        } else if rest.starts_with(b"/*") {
            block_comment_end(rest)
        } else if let Some(end) = string_end(rest, at.checked_sub(1).map(|before| bytes[before])) {
            end
        } else {
            out.push(rest[0]);
            at += 1;
            continue;
        };
        blank(&mut out, &rest[..end]);
        at += end;
    }
    String::from_utf8(out).unwrap()
}

fn block_comment_end(rest: &[u8]) -> usize {
    let mut depth = 0;
    let mut at = 0;
    while at < rest.len() {
        if rest[at..].starts_with(b"/*") {
            depth += 1;
            at += 2;
        } else if rest[at..].starts_with(b"*/") {
            depth -= 1;
            at += 2;
            if depth == 0 {
                return at;
            }
        } else {
            at += 1;
        }
    }
    rest.len()
}

/// The length of the string or character literal that begins here, if there is one.
fn string_end(rest: &[u8], before: Option<u8>) -> Option<usize> {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    if rest[0] == b'"' {
        return Some(quoted_end(rest, b'"'));
    }
    if rest[0] == b'\'' {
        // A lifetime has no closing quote.
        let is_escape = rest.get(1) == Some(&b'\\');
        let width = std::str::from_utf8(&rest[1..rest.len().min(6)]).map_or_else(
            |error| {
                std::str::from_utf8(&rest[1..1 + error.valid_up_to()]).unwrap().chars().next().map_or(1, char::len_utf8)
            },
            |text| text.chars().next().map_or(1, char::len_utf8),
        );
        return (is_escape || rest.get(1 + width) == Some(&b'\'')).then(|| quoted_end(rest, b'\''));
    }
    let starts_word = !before.is_some_and(is_word);
    let raw = rest.strip_prefix(b"br").or_else(|| rest.strip_prefix(b"r")).filter(|_| starts_word)?;
    let hashes = raw.iter().take_while(|byte| **byte == b'#').count();
    if raw.get(hashes) != Some(&b'"') {
        return None;
    }
    let close = [b"\"".to_vec(), vec![b'#'; hashes]].concat();
    let start = rest.len() - raw.len() + hashes + 1;
    let found = rest[start..].windows(close.len()).position(|window| window == close)?;
    Some(start + found + close.len())
}

fn quoted_end(rest: &[u8], quote: u8) -> usize {
    let mut at = 1;
    while at < rest.len() {
        match rest[at] {
            b'\\' => at += 2,
            byte if byte == quote => return at + 1,
            _ => at += 1,
        }
    }
    rest.len()
}

/// Removes every item after `#[cfg(test)]`.
fn without_tests(plain: &str) -> String {
    let mut out = plain.to_owned();
    while let Some(start) = out.find("#[cfg(test)]") {
        let rest = &out[start..];
        let mut depth = 0usize;
        let mut end = rest.len();
        for (at, byte) in rest.bytes().enumerate() {
            match byte {
                b'{' => depth += 1,
                b'}' => depth = depth.saturating_sub(1),
                _ => {}
            }
            if depth == 0 && (byte == b'}' || byte == b';') {
                end = at + 1;
                break;
            }
        }
        let lines: String = rest[..end].chars().map(|c| if c == '\n' { '\n' } else { ' ' }).collect();
        out.replace_range(start..start + end, &lines);
    }
    out
}

/// The rooms that the code imports as `crate::ROOM`.
fn imports(code: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for rest in code.split("crate::").skip(1) {
        let names = match rest.strip_prefix('{') {
            Some(list) => list.split('}').next().unwrap_or_default(),
            None => rest,
        };
        let is_list = rest.starts_with('{');
        for name in names.split(if is_list { ',' } else { '\0' }) {
            let name: String = name.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
            found.insert(name);
        }
    }
    found
}

fn layer(room: &str) -> Option<usize> {
    LAYERS.iter().position(|rooms| rooms.contains(&room))
}

/// Fails if there are violations or unneeded exceptions.
fn verdict(breaches: Vec<String>, exceptions: usize, used: &BTreeSet<usize>) {
    let mut all = breaches;
    all.extend(
        (0..exceptions).filter(|index| !used.contains(index)).map(|index| format!("exception {index} is not needed")),
    );
    assert!(all.is_empty(), "\n{}", all.join("\n"));
}

#[test]
fn imports_point_down() {
    let (mut breaches, mut used) = (Vec::new(), BTreeSet::new());
    for source in sources() {
        let Some(own) = layer(source.room()) else { continue };
        for room in imports(&source.code) {
            let Some(other) = layer(&room).filter(|_| room != source.room()) else { continue };
            if other > own {
                continue;
            }
            let excused = IMPORT_EXCEPTIONS.iter().position(|(file, to, _)| *file == source.path && *to == room);
            match excused {
                Some(index) => drop(used.insert(index)),
                None => breaches.push(format!("{} imports {room}, which is not below {}", source.path, source.room())),
            }
        }
    }
    verdict(breaches, IMPORT_EXCEPTIONS.len(), &used);
}

#[test]
fn imports_between_folders_point_down() {
    let mut breaches = Vec::new();
    for source in sources() {
        let Some((room, folders)) = FOLDER_LAYERS.iter().find(|(room, _)| *room == source.room()) else { continue };
        let place = |name: &str| folders.iter().position(|folder| *folder == name);
        let Some(own) = source.path.split('/').nth(1).and_then(place) else { continue };
        // Each way to name the room becomes `crate::`.
        let depth = source.path.trim_end_matches("/mod.rs").matches('/').count();
        let code =
            source.code.replace(&format!("crate::{room}::"), "ROOM::").replace(&"super::".repeat(depth), "ROOM::");
        let is_own_crate = source.file == source.path;
        let code = if is_own_crate { code } else { code.replace("crate::", "") }.replace("ROOM::", "crate::");
        let above = imports(&code).into_iter().filter(|name| place(name).is_some_and(|other| other < own));
        breaches.extend(above.map(|name| format!("{} imports {name}, which is above its folder", source.path)));
    }
    verdict(breaches, 0, &BTreeSet::new());
}

#[test]
fn every_room_has_its_layer() {
    let rooms: BTreeSet<String> = sources().iter().map(|source| source.room().to_owned()).collect();
    let without: Vec<_> = rooms
        .iter()
        .filter(|room| layer(room).is_none() && !["inside", "lib", "main", "tidy"].contains(&room.as_str()))
        .collect();
    assert!(without.is_empty(), "{without:?} are in no layer: give them one in LAYERS");
}

#[test]
fn handlers_do_not_touch_the_store() {
    let (mut breaches, mut used) = (Vec::new(), BTreeSet::new());
    for source in sources().iter().filter(|source| source.room() == "api") {
        for room in imports(&source.code).iter().filter(|room| HIDDEN_FROM_API.contains(&room.as_str())) {
            match API_EXCEPTIONS.iter().position(|(file, _)| *file == source.path) {
                Some(index) => drop(used.insert(index)),
                None => breaches.push(format!("{} imports {room}", source.path)),
            }
        }
    }
    verdict(breaches, API_EXCEPTIONS.len(), &used);
}

#[test]
fn only_the_two_stores_know_rocksdb() {
    let is_store = |source: &Source| source.room() == "store" || source.path.starts_with("cluster/quorum/storage");
    let breaches = sources().iter().filter(|source| !is_store(source) && source.code.contains("rocksdb"));
    verdict(breaches.map(|source| format!("{} uses rocksdb", source.path)).collect(), 0, &BTreeSet::new());
}

#[test]
fn routes_are_added_only_with_their_right() {
    let routes = |source: &Source| ["Router", "routing::", "axum::serve"].iter().any(|name| source.code.contains(name));
    let breaches = sources().iter().filter(|source| source.path != "web/routes.rs" && routes(source));
    let told = |source: &Source| format!("{} uses axum's router: add routes with `Routes::add`", source.path);
    verdict(breaches.map(told).collect(), 0, &BTreeSet::new());
}

#[test]
fn seams_for_measuring_are_for_benches_alone() {
    let uses = |source: &&Source| source.room() != "inside" && source.code.contains("hot_path::");
    let breaches = sources().iter().filter(uses);
    verdict(breaches.map(|source| format!("{} uses a hot_path", source.path)).collect(), 0, &BTreeSet::new());
}

#[test]
fn files_stay_short() {
    let (mut breaches, mut used) = (Vec::new(), BTreeSet::new());
    for source in sources() {
        let lines = source.text.lines().count();
        if lines > MAX_LINES {
            match LENGTH_EXCEPTIONS.iter().position(|(file, _)| *file == source.path) {
                Some(index) => drop(used.insert(index)),
                None => breaches.push(format!("{} has {lines} lines, more than {MAX_LINES}: split it", source.path)),
            }
        }
    }
    verdict(breaches, LENGTH_EXCEPTIONS.len(), &used);
}

#[test]
fn no_todo_macros_remain() {
    let mut breaches = Vec::new();
    for source in sources() {
        let plain = without_text(&source.text);
        // Assembled here, so that this file does not contain these calls itself.
        for call in ["todo", "unimplemented"].map(|name| format!("{name}!(")) {
            if plain.contains(&call) {
                breaches.push(format!("{} has {call})", source.path));
            }
        }
    }
    verdict(breaches, 0, &BTreeSet::new());
}

#[test]
fn nothing_panics_on_what_it_reads() {
    let (mut breaches, mut used) = (Vec::new(), BTreeSet::new());
    for source in sources().iter().filter(|source| NO_PANIC_ROOMS.contains(&source.room())) {
        for (number, line) in source.code.lines().enumerate() {
            for call in PANICS.iter().filter(|call| line.contains(**call)) {
                match PANIC_EXCEPTIONS.iter().position(|(file, what, _)| *file == source.path && what == call) {
                    Some(index) => drop(used.insert(index)),
                    None => breaches.push(format!("{}:{} has {call}", source.path, number + 1)),
                }
            }
        }
    }
    verdict(breaches, PANIC_EXCEPTIONS.len(), &used);
}

#[test]
fn every_module_has_documentation() {
    // The names of tests explain a test module.
    let is_test = |source: &Source| source.code.trim().is_empty();
    let silent = sources().iter().filter(|source| !is_test(source) && !source.text.starts_with("//!"));
    verdict(silent.map(|source| format!("{} has no //! at its top", source.path)).collect(), 0, &BTreeSet::new());
}

#[test]
fn the_scanner_sees_what_it_should() {
    let text =
        "let a = \"x.unwrap()\"; // .unwrap()\nlet b = 'x'; let c: &'static str = r#\"a\"b.unwrap()\"#; c.unwrap();\n";
    let plain = without_text(text);
    assert_eq!(plain.matches(".unwrap()").count(), 1, "{plain}");
    assert_eq!(plain.lines().count(), text.lines().count());
    let code =
        without_tests("fn a() {}\n#[cfg(test)]\nmod tests {\n fn b() { x }\n}\n#[cfg(test)]\nmod c;\nfn d() {}\n");
    assert!(
        code.contains("fn a") && code.contains("fn d") && !code.contains("fn b") && !code.contains("mod c"),
        "{code}"
    );
    let found = imports("use crate::config::Settings; use crate::{log::A, store}; crate::types::X");
    assert_eq!(found, BTreeSet::from(["config", "log", "store", "types"].map(String::from)));
}
