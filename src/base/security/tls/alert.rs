//! Corrects the alert for a client without a certificate under TLS 1.2.
//!
//! rustls sends `certificate_required`, which only TLS 1.3 has, and it has no setting for that. RFC 5246 wants
//! `handshake_failure`. Only TLS 1.2 sends this alert without encryption, so its record cannot be mistaken.

const CERTIFICATE_REQUIRED: &[u8] = &[0x15, 3, 3, 0, 2, 2, 116];
const HANDSHAKE_FAILURE: &[u8] = &[0x15, 3, 3, 0, 2, 2, 40];

/// What to send in the place of a record. It has the same length.
pub fn replacement(record: &[u8]) -> Option<&'static [u8]> {
    (record == CERTIFICATE_REQUIRED).then_some(HANDSHAKE_FAILURE)
}
