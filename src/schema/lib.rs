//! Avro, JSON Schema and Protobuf: canonical text, compatibility, and values. This crate knows nothing of the broker.
