//! Holds the lists of routes and of files against what describes them. `compat-tests/console/api` tests the answers.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::{API, files};
use crate::status::Status;
use crate::web::routes::Routes;
use crate::web::{Port, Web, session};

#[tokio::test]
async fn the_openapi_file_has_exactly_the_routes() {
    let file: serde_json::Value = serde_json::from_str(include_str!("openapi.json")).unwrap();
    let mut described = BTreeSet::new();
    for (path, methods) in file["paths"].as_object().unwrap() {
        described.extend(methods.as_object().unwrap().keys().map(|method| format!("{} {path}", method.to_uppercase())));
    }
    let sessions = session::add_to(Routes::new(Web::new(Status::starting(&[]), Port::Clients)));
    let mut served = BTreeSet::from(["GET /api/openapi.json".to_owned()]);
    served.extend(sessions.list().iter().map(|(method, path, _)| format!("{method} {path}")));
    served.extend(API.iter().map(|(method, path, _)| format!("{method} {path}")));
    assert_eq!(described, served);
}

fn files_below(path: PathBuf) -> Vec<PathBuf> {
    match path.read_dir() {
        Ok(entries) => entries.flat_map(|entry| files_below(entry.unwrap().path())).collect(),
        Err(_) => vec![path],
    }
}

#[test]
fn every_file_of_the_page_is_in_the_program() {
    let folder = Path::new("src/broker/web/console/page");
    let found = files_below(folder.to_owned());
    let found = found.iter().map(|path| path.strip_prefix(folder).unwrap().to_str().unwrap());
    let wanted: BTreeSet<&str> = found.filter(|name| !name.ends_with(".d.ts") && !name.ends_with(".md")).collect();
    assert_eq!(
        files::PAGE.iter().map(|file| file.name).collect::<BTreeSet<_>>(),
        wanted,
        "change the list in files.rs"
    );
}
