//! Schemas for decoding and encoding. All methods may block.

use super::Visit;

pub struct Schemas;

pub struct BySchema {
    pub format: &'static str,
    pub id: i32,
    pub json: String,
}

impl Schemas {
    pub fn new(_: &Visit, _: &str) -> Self {
        Self
    }

    pub fn decode(&mut self, _: &[u8], _: Option<&[u8]>) -> Result<BySchema, String> {
        Err("this broker has no schema registry".to_owned())
    }

    pub fn encode(&mut self, _: i32, _: &str) -> Result<Vec<u8>, String> {
        Err("this broker has no schema registry".to_owned())
    }
}
