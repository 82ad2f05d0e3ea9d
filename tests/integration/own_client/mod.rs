//! Ottla's own client, which its tools use, against a real broker.

mod connections;
mod consumer;
mod producer;
