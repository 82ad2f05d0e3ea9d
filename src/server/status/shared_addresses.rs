//! Finds brokers that advertise the same address.

use crate::cluster::MetadataImage;
use crate::cluster::metadata::record::Endpoint;
use crate::types::BrokerId;

/// Advice for brokers with one address.
pub const DIFFERENT_ADDRESSES: &str = "give each broker an address of its own in advertised.listeners";

/// Sentences about other brokers that advertise an address of this one. Clients and followers would reach the wrong one.
pub fn shared_addresses(image: &MetadataImage, own_id: BrokerId) -> Vec<String> {
    let own: Vec<&Endpoint> = image.broker(own_id).into_iter().flat_map(|own| &own.endpoints).collect();
    let others = image.brokers().filter(|other| other.id != own_id && !other.fenced);
    let shared = others.flat_map(|other| {
        let same = |one: &&Endpoint| own.iter().any(|own| (&own.host, own.port) == (&one.host, one.port));
        other.endpoints.iter().filter(same).map(|one| (other.id, one))
    });
    shared.map(|(id, one)| format!("broker {id} advertises {}:{} too, like this one", one.host, one.port)).collect()
}
