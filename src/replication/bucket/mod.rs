//! Objects in a bucket.

pub mod objects;
