//! Reads the JSON files of Kafka's tools, with similar error messages (`org.apache.kafka.server.util.json`).

use serde::Deserialize as _;
use std::path::Path;

use crate::Fault;
use crate::config::text;

/// # Errors
/// The file's path with the system's error, or the line that is not text.
pub fn read(path: &Path) -> Result<String, Fault> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string());
    let text = bytes.and_then(|bytes| text::decode(&bytes));
    text.map_err(|wrong| Fault::thrown(format!("Unable to read file {}: {wrong}", path.display())))
}

#[derive(Clone, Debug)]
pub struct Json(serde_json::Value);

impl Json {
    /// Reads the first value, and like Kafka's tools ignores what follows. People save the whole output of
    /// `--generate`, or paste a brace too many.
    ///
    /// # Errors
    /// Kafka's sentence, with the place of the fault.
    pub fn parse(text: &str) -> Result<Self, Fault> {
        let parsed = serde_json::Value::deserialize(&mut serde_json::Deserializer::from_str(text)).map(Self);
        parsed.map_err(|wrong| Fault::thrown(format!("The input string is not a valid JSON: {wrong}")))
    }

    fn wrong(&self, wanted: &str) -> Fault {
        Fault::thrown(format!("Expected `{wanted}` value, received {}", self.0))
    }

    /// A field of an object.
    ///
    /// # Errors
    /// If this is not an object.
    pub fn find(&self, field: &str) -> Result<Option<Self>, Fault> {
        match &self.0 {
            serde_json::Value::Object(fields) => Ok(fields.get(field).cloned().map(Self)),
            _ => Err(Fault::thrown(format!("Expected JSON object, received {}", self.0))),
        }
    }

    /// A required field.
    ///
    /// # Errors
    /// As [`Self::find`], or if the field is missing.
    pub fn get(&self, field: &str) -> Result<Self, Fault> {
        self.find(field)?.ok_or_else(|| Fault::thrown(format!("No such field exists: `{field}`")))
    }

    /// # Errors
    /// If this is not an array.
    pub fn elements(&self) -> Result<Vec<Self>, Fault> {
        match &self.0 {
            serde_json::Value::Array(all) => Ok(all.iter().cloned().map(Self).collect()),
            _ => Err(Fault::thrown(format!("Expected JSON array, received {}", self.0))),
        }
    }

    /// # Errors
    /// If this is not a string.
    pub fn text(&self) -> Result<String, Fault> {
        self.0.as_str().map(str::to_owned).ok_or_else(|| self.wrong("String"))
    }

    /// # Errors
    /// If this is not a 32-bit integer.
    pub fn integer(&self) -> Result<i32, Fault> {
        self.0.as_i64().and_then(|number| i32::try_from(number).ok()).ok_or_else(|| self.wrong("Integer"))
    }

    /// # Errors
    /// If this is not a 64-bit integer.
    pub fn long(&self) -> Result<i64, Fault> {
        self.0.as_i64().ok_or_else(|| self.wrong("Long"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_any_encoding_are_read_and_faults_have_a_place() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text::as_utf16("{\"version\": 1}\r\n")).unwrap();
        let version = Json::parse(&read(file.path()).unwrap()).unwrap().get("version").unwrap();
        assert_eq!(version.integer().unwrap(), 1);
        let message = Json::parse("{\"version\": 1,}").unwrap_err().message("");
        assert_eq!(message, "The input string is not a valid JSON: trailing comma at line 1 column 15");
    }

    #[test]
    fn text_behind_the_first_value_is_ignored() {
        for behind in ["}", "\n\nProposed partition reassignment configuration\n{\"version\": 2}", "EOF"] {
            let document = Json::parse(&format!("{{\"version\": 1}}{behind}")).unwrap();
            assert_eq!(document.get("version").unwrap().integer().unwrap(), 1, "{behind}");
        }
        assert!(Json::parse("Current partition replica assignment\n{}").is_err());
    }
}
