//! Which of the new keys and files are used, if some of them cannot be.

use super::TlsError;
use super::inputs::Inputs;

/// When keys and files are read again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Moment {
    /// The node has just learned what `kafka-configs` has set. What is in use until now may be long out of date. So
    /// nobody is trusted if the truststore cannot be read, and the certificate may have any name.
    Start,
    /// What is in use stays until its replacement can be used.
    Running,
}

/// What replaces `old`, if anything does, and why not all of `new` is used. A bad key store must not keep a CA in the
/// truststore, and a bad truststore must not let the certificate expire.
pub fn renewed<T>(
    old: &Inputs,
    new: &Inputs,
    moment: Moment,
    build: impl Fn(Inputs) -> Result<T, TlsError>,
) -> (Option<T>, Result<(), TlsError>) {
    let without_trust = match moment {
        Moment::Start => new.trusting_nobody(),
        Moment::Running => new.with_trust_of(old),
    };
    let without_both = without_trust.with_keystore_of(old);
    let in_use = old.fingerprint();
    let mut result = Ok(());
    for inputs in [new.clone(), new.with_keystore_of(old), without_trust, without_both] {
        if inputs.fingerprint() == in_use {
            break;
        }
        match build(inputs) {
            Ok(built) => return (Some(built), result),
            Err(error) => result = result.and(Err(error)),
        }
    }
    (None, result)
}
