//! What a configuration key is, and how text becomes its value: the types and checks of Kafka's `ConfigDef`.
//!
//! Clients show the error messages, so they have Kafka's form.

use super::ConfigError;
use std::collections::HashSet;
use std::fmt;

/// `ConfigDef.Type`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Boolean,
    String,
    Int,
    Short,
    Long,
    Double,
    List,
    /// The name of a Java class. Ottla keeps it as text.
    Class,
    /// Never sent to a client or written to the log.
    Password,
}

impl Kind {
    /// The name in Kafka's messages and documentation.
    pub const fn name(self) -> &'static str {
        match self {
            Kind::Boolean => "BOOLEAN",
            Kind::String => "STRING",
            Kind::Int => "INT",
            Kind::Short => "SHORT",
            Kind::Long => "LONG",
            Kind::Double => "DOUBLE",
            Kind::List => "LIST",
            Kind::Class => "CLASS",
            Kind::Password => "PASSWORD",
        }
    }

    /// `config_type` in DescribeConfigs v3 and later.
    pub const fn wire_code(self) -> i8 {
        match self {
            Kind::Boolean => 1,
            Kind::String => 2,
            Kind::Int => 3,
            Kind::Short => 4,
            Kind::Long => 5,
            Kind::Double => 6,
            Kind::List => 7,
            Kind::Class => 8,
            Kind::Password => 9,
        }
    }
}

/// The value of a key that nobody sets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DefaultValue {
    Is(&'static str),
    Null,
}

/// Which values are allowed.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Valid {
    Any,
    AtLeast(f64),
    Between(f64, f64),
    OneOf(&'static [&'static str]),
    OneOfIgnoringCase(&'static [&'static str]),
    NonEmpty,
    /// A list without empty entries; duplicates are removed. If `allowed` is empty, any entry is allowed.
    ListOf {
        allowed: &'static [&'static str],
        may_be_empty: bool,
    },
    /// 1 to 9, or -1 for the library's default.
    GzipLevel,
    /// `*`, or `partition:broker` pairs.
    ThrottledReplicas,
    /// `id@host:port` entries.
    QuorumVoters,
    /// `host:port` entries.
    BootstrapServers,
    /// `latest`, `earliest` or `by_duration:` with an ISO-8601 duration.
    ShareOffsetReset,
    /// `host:port`, `:port`, or nothing.
    HttpAddress,
    /// A Java class that protects something: one of Kafka's own, or none. Ottla cannot load another, and must not do without it.
    Class {
        own: &'static [&'static str],
        /// What people can do instead of using another class.
        instead: &'static str,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Importance {
    High,
    Medium,
    Low,
}

/// Whether a broker key can be changed while the broker runs (KIP-226).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Update {
    ReadOnly,
    PerBroker,
    ClusterWide,
}

/// What a key does in Ottla.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// The same as in Kafka.
    Works,
    /// Nothing, and Ottla does not need it (for example the size of a thread pool).
    Moot,
    /// Nothing yet. Only clusters of several nodes need it, so there is no notice at start.
    Clustered,
    /// Nothing yet. At start, Ottla logs a notice if the key is set.
    Missing,
    /// It names a Java class that protects something. Ottla does not start with another one than Kafka's own.
    Guard,
}

/// A row in a table of keys.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct ConfigKey {
    pub name: &'static str,
    pub kind: Kind,
    pub default: DefaultValue,
    pub valid: Valid,
    pub importance: Importance,
    pub update: Update,
    pub effect: Effect,
    /// DescribeConfigs shows it only if it is set. The documentation leaves it out.
    pub internal: bool,
    pub doc: &'static str,
}

impl ConfigKey {
    pub fn is_sensitive(&self) -> bool {
        self.kind == Kind::Password
    }

    /// The documentation, with a note if the key has no effect.
    pub fn documentation(&self) -> String {
        let effect = match self.effect {
            Effect::Works => "",
            Effect::Moot => " (No effect: Ottla does not need it.)",
            Effect::Clustered => " (No effect yet. It is only for clusters of several nodes.)",
            Effect::Missing => " (No effect yet.)",
            Effect::Guard => " (Ottla loads no Java classes. It does not start with another one than Kafka's own.)",
        };
        format!("{}{effect}", self.doc)
    }

    /// # Errors
    /// Only if the table itself is wrong. A test checks the tables.
    pub fn default_value(&self) -> Result<Value, ConfigError> {
        match self.default {
            DefaultValue::Null => Ok(Value::Null),
            DefaultValue::Is(text) => self.parse(text),
        }
    }

    /// # Errors
    /// [`ConfigError::Invalid`] with the key's name, the text (hidden for passwords) and what is allowed.
    pub fn parse(&self, text: &str) -> Result<Value, ConfigError> {
        let mut value = self.parse_type(text)?;
        if let (Valid::ListOf { .. }, Value::List(entries)) = (self.valid, &mut value) {
            // Kafka does this since KIP-1161.
            let mut seen = HashSet::new();
            entries.retain(|entry| seen.insert(entry.clone()));
        }
        self.check(text, &value)?;
        Ok(value)
    }

    fn parse_type(&self, text: &str) -> Result<Value, ConfigError> {
        let trimmed = text.trim();
        let not_a_number = || self.invalid(text, format!("Not a number of type {}", self.kind.name()));
        match self.kind {
            Kind::Boolean if trimmed.eq_ignore_ascii_case("true") => Ok(Value::Boolean(true)),
            Kind::Boolean if trimmed.eq_ignore_ascii_case("false") => Ok(Value::Boolean(false)),
            Kind::Boolean => Err(self.invalid(text, "Expected value to be either true or false")),
            Kind::Int => trimmed.parse().map(Value::Int).map_err(|_| not_a_number()),
            Kind::Short => trimmed.parse().map(Value::Short).map_err(|_| not_a_number()),
            Kind::Long => trimmed.parse().map(Value::Long).map_err(|_| not_a_number()),
            Kind::Double => parse_double(trimmed).map(Value::Double).ok_or_else(not_a_number),
            Kind::List => Ok(Value::List(split_list(trimmed))),
            Kind::String | Kind::Class => Ok(Value::Text(trimmed.to_owned())),
            Kind::Password => Ok(Value::Password(trimmed.to_owned())),
        }
    }

    fn check(&self, text: &str, value: &Value) -> Result<(), ConfigError> {
        match (self.valid, value) {
            (Valid::AtLeast(least), _) => self.check_range(text, value, least, f64::INFINITY),
            (Valid::Between(least, most), _) => self.check_range(text, value, least, most),
            (Valid::OneOf(allowed), Value::Text(given)) => {
                if allowed.contains(&given.as_str()) {
                    return Ok(());
                }
                Err(self.invalid(text, format!("String must be one of: {}", allowed.join(", "))))
            }
            (Valid::OneOfIgnoringCase(allowed), Value::Text(given)) => {
                if allowed.iter().any(|one| one.eq_ignore_ascii_case(given)) {
                    return Ok(());
                }
                Err(self.invalid(text, format!("String must be one of (case insensitive): {}", allowed.join(", "))))
            }
            (Valid::NonEmpty, Value::Text(given)) if given.is_empty() => {
                Err(self.invalid(text, "String must be non-empty"))
            }
            (Valid::ListOf { allowed, may_be_empty }, Value::List(given)) => {
                self.check_list(given, allowed, may_be_empty)
            }
            (Valid::GzipLevel, Value::Int(level)) if !(1..=9).contains(level) && *level != -1 => {
                Err(self.invalid(text, "Value must be between 1 and 9 or equal to -1"))
            }
            (Valid::ThrottledReplicas, Value::List(given)) => self.check_throttled(text, given),
            (Valid::QuorumVoters, Value::List(given)) => {
                given.iter().try_for_each(|entry| super::listener::parse_voter(self.name, entry).map(|_| ()))
            }
            (Valid::BootstrapServers, Value::List(given)) => {
                given.iter().try_for_each(|entry| super::listener::parse_host_port(self.name, entry).map(|_| ()))
            }
            (Valid::ShareOffsetReset, Value::Text(given)) if !is_share_offset_reset(given) => {
                Err(self
                    .invalid(text, "must be latest, earliest or by_duration:PnDTnHnMn.nS with a non-negative duration"))
            }
            (Valid::HttpAddress, Value::Text(given)) => {
                if super::listener::http_address(given).is_some() {
                    return Ok(());
                }
                Err(self.invalid(text, "must be host:port, :port for every address of the machine, or empty for none"))
            }
            (Valid::Class { own, instead }, Value::Text(given))
                if !given.is_empty() && !own.contains(&given.as_str()) =>
            {
                let reason = "Ottla loads no Java classes, and would be less protected without this one";
                Err(self.invalid(text, format!("{reason}. {instead}")))
            }
            _ => Ok(()),
        }
    }

    fn check_range(&self, text: &str, value: &Value, least: f64, most: f64) -> Result<(), ConfigError> {
        let given = match value {
            Value::Int(number) => f64::from(*number),
            Value::Short(number) => f64::from(*number),
            // The limits in the tables are small, so rounding a large number cannot cross one.
            Value::Long(number) => *number as f64,
            Value::Double(number) => *number,
            _ => return Ok(()),
        };
        if given < least {
            return Err(self.invalid(text, format!("Value must be at least {least}")));
        }
        if given > most {
            return Err(self.invalid(text, format!("Value must be no more than {most}")));
        }
        Ok(())
    }

    fn check_list(&self, given: &[String], allowed: &[&str], may_be_empty: bool) -> Result<(), ConfigError> {
        let name = self.name;
        if given.is_empty() && !may_be_empty {
            let what =
                if allowed.is_empty() { "any non-empty value".into() } else { format!("[{}]", allowed.join(", ")) };
            let message = format!("Configuration '{name}' must not be empty. Valid values include: {what}");
            return Err(ConfigError::Relation(message));
        }
        for entry in given {
            if entry.is_empty() {
                return Err(ConfigError::Relation(format!("Configuration '{name}' values must not be empty.")));
            }
            if !allowed.is_empty() && !allowed.contains(&entry.as_str()) {
                return Err(self.invalid(entry, format!("String must be one of: {}", allowed.join(", "))));
            }
        }
        Ok(())
    }

    fn check_throttled(&self, text: &str, given: &[String]) -> Result<(), ConfigError> {
        let digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        let is_pair = |entry: &String| match entry.split_once(':') {
            Some((partition, broker)) => digits(partition) && digits(broker),
            None => entry.is_empty(),
        };
        if given.iter().all(is_pair) || given.concat() == "*" {
            return Ok(());
        }
        let allowed = "must be the literal '*' or a list of replicas in the following format: \
                       [partitionId]:[brokerId],[partitionId]:[brokerId],...";
        Err(self.invalid(&format!("[{}]", split_list(text.trim()).join(", ")), format!("{} {allowed}", self.name)))
    }

    /// The error for an invalid value of this key.
    pub fn invalid(&self, value: &str, reason: impl Into<String>) -> ConfigError {
        let shown = if self.is_sensitive() { "[hidden]" } else { value };
        ConfigError::Invalid { name: self.name.to_owned(), value: shown.to_owned(), reason: reason.into() }
    }

    /// The allowed values, for the documentation.
    pub fn allowed(&self) -> String {
        match self.valid {
            Valid::Any => String::new(),
            Valid::AtLeast(least) => format!("[{least},...]"),
            Valid::Between(least, most) => format!("[{least},...,{most}]"),
            Valid::OneOf(allowed) => format!("[{}]", allowed.join(", ")),
            Valid::OneOfIgnoringCase(allowed) => format!("(case insensitive) [{}]", allowed.join(", ")),
            Valid::NonEmpty => "non-empty string".into(),
            Valid::ListOf { allowed: [], .. } => String::new(),
            Valid::ListOf { allowed, .. } => format!("[{}]", allowed.join(", ")),
            Valid::GzipLevel => "[1,...,9] or -1".into(),
            Valid::ThrottledReplicas => "* or [partitionId]:[brokerId],...".into(),
            Valid::QuorumVoters => "{id}@{host}:{port},...".into(),
            Valid::BootstrapServers => "{host}:{port},...".into(),
            Valid::ShareOffsetReset => "[latest, earliest, by_duration:PnDTnHnMn.nS]".into(),
            Valid::HttpAddress => "host:port, :port or empty".into(),
            Valid::Class { own: [], .. } => "empty".into(),
            Valid::Class { own, .. } => format!("[{}]", own.join(", ")),
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub enum Value {
    Null,
    Boolean(bool),
    Int(i32),
    Short(i16),
    Long(i64),
    Double(f64),
    Text(String),
    List(Vec<String>),
    Password(String),
}

impl Value {
    /// The text that Kafka shows for the value; `None` for null. Passwords are not hidden here.
    pub fn to_text(&self) -> Option<String> {
        match self {
            Value::Null => None,
            Value::Boolean(value) => Some(value.to_string()),
            Value::Int(value) => Some(value.to_string()),
            Value::Short(value) => Some(value.to_string()),
            Value::Long(value) => Some(value.to_string()),
            Value::Double(value) => Some(java_double(*value)),
            Value::Text(value) | Value::Password(value) => Some(value.clone()),
            Value::List(entries) => Some(entries.join(",")),
        }
    }
}

/// A Rust type for the value of a key.
pub trait FromValue: Sized {
    /// `None` if the value has another type.
    fn from_value(value: &Value) -> Option<Self>;
}

macro_rules! from_value {
    ($($type:ty: $pattern:pat => $result:expr;)*) => {
        $(impl FromValue for $type {
            fn from_value(value: &Value) -> Option<Self> {
                match value {
                    $pattern => Some($result),
                    _ => None,
                }
            }
        })*
    };
}

from_value! {
    bool: Value::Boolean(value) => *value;
    i16: Value::Short(value) => *value;
    i32: Value::Int(value) => *value;
    i64: Value::Long(value) => *value;
    f64: Value::Double(value) => *value;
    String: Value::Text(value) => value.clone();
    Vec<String>: Value::List(value) => value.clone();
}

impl<T: FromValue> FromValue for Option<T> {
    fn from_value(value: &Value) -> Option<Self> {
        match value {
            Value::Null => Some(None),
            other => T::from_value(other).map(Some),
        }
    }
}

/// Splits at commas and removes white space around them, as Kafka does. An empty text is an empty list, but empty
/// entries stay.
pub fn split_list(text: &str) -> Vec<String> {
    let trimmed = text.trim();
    if trimmed.is_empty() {
        return Vec::new();
    }
    trimmed.split(',').map(|entry| entry.trim().to_owned()).collect()
}

/// Java's `Double.parseDouble`, without the hexadecimal form.
fn parse_double(text: &str) -> Option<f64> {
    let unsigned = text.trim_start_matches(['+', '-']);
    let named = unsigned == "NaN" || unsigned == "Infinity";
    if !named && !unsigned.starts_with(|first: char| first.is_ascii_digit() || first == '.') {
        return None;
    }
    let number = if named { text } else { text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text) };
    number.parse().ok()
}

/// Java's `Double.toString`.
pub fn java_double(value: f64) -> String {
    let size = value.abs();
    if value.is_nan() {
        "NaN".into()
    } else if value.is_infinite() {
        if value > 0.0 { "Infinity".into() } else { "-Infinity".into() }
    } else if size == 0.0 || (1e-3..1e7).contains(&size) {
        format!("{value:?}")
    } else {
        let scientific = format!("{value:e}");
        match scientific.split_once('e') {
            Some((mantissa, exponent)) if mantissa.contains('.') => format!("{mantissa}E{exponent}"),
            Some((mantissa, exponent)) => format!("{mantissa}.0E{exponent}"),
            None => scientific,
        }
    }
}

fn is_share_offset_reset(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    if lower == "latest" || lower == "earliest" {
        return true;
    }
    lower.strip_prefix("by_duration:").is_some_and(|duration| duration_ms(duration).is_some())
}

/// `PnDTnHnMn.nS` (ISO 8601, as in Java's `Duration`) in milliseconds. In lower case, and not negative.
pub fn duration_ms(text: &str) -> Option<i64> {
    let whole = |number: &str| number.bytes().all(|byte| byte.is_ascii_digit()).then(|| number.parse::<i64>().ok())?;
    let rest = text.strip_prefix('p')?;
    let (days, time) = rest.split_once('t').map_or((rest, None), |(days, time)| (days, Some(time)));
    let mut total_ms = if days.is_empty() { 0 } else { whole(days.strip_suffix('d')?)?.checked_mul(86_400_000)? };
    let Some(mut time) = time else { return (!days.is_empty()).then_some(total_ms) };
    if time.is_empty() {
        return None;
    }
    for (unit, unit_ms) in [('h', 3_600_000), ('m', 60_000), ('s', 1_000)] {
        let Some((number, rest)) = time.split_once(unit) else { continue };
        let (number, fraction) = number.split_once('.').filter(|_| unit == 's').unwrap_or((number, "0"));
        let thousandths: String = fraction.chars().chain("000".chars()).take(3).collect();
        whole(fraction).filter(|_| fraction.len() <= 9)?;
        total_ms = total_ms.checked_add(whole(number)?.checked_mul(unit_ms)?)?.checked_add(whole(&thousandths)?)?;
        time = rest;
    }
    time.is_empty().then_some(total_ms)
}

impl fmt::Display for Importance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Importance::High => "high",
            Importance::Medium => "medium",
            Importance::Low => "low",
        })
    }
}

/// Creates a table of keys: `"name", Type, default, allowed values, importance, update, effect: "documentation";`
/// The macro uses braces, so rustfmt leaves each row on two lines.
macro_rules! keys {
    ($($name:literal, $kind:ident, $default:expr, $valid:expr, $importance:ident, $update:ident, $effect:ident $($internal:ident)?: $doc:literal;)*) => {
        &[$($crate::config::key::ConfigKey {
            name: $name,
            kind: $crate::config::key::Kind::$kind,
            default: $default,
            valid: $valid,
            importance: $crate::config::key::Importance::$importance,
            update: $crate::config::key::Update::$update,
            effect: $crate::config::key::Effect::$effect,
            internal: $crate::config::key::keys!(@internal $($internal)?),
            doc: $doc,
        }),*]
    };
    (@internal) => { false };
    (@internal internal) => { true };
}
pub(crate) use keys;

/// Short names for the rows of a table.
pub(crate) mod row {
    pub use super::DefaultValue::{Is, Null};
    pub use super::Valid::{self, Any, AtLeast, Between, Class, ListOf, NonEmpty, OneOf, OneOfIgnoringCase};

    /// A list of anything. It may be empty.
    pub const LIST: Valid = ListOf { allowed: &[], may_be_empty: true };
    /// A list of anything, but not empty.
    pub const FULL_LIST: Valid = ListOf { allowed: &[], may_be_empty: false };
    pub const fn list_of(allowed: &'static [&'static str]) -> Valid {
        ListOf { allowed, may_be_empty: true }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_read_and_show_as_in_java() {
        for (text, shown) in [
            ("0.5", "0.5"),
            ("0.90", "0.9"),
            ("1", "1.0"),
            ("1.7976931348623157E308", "1.7976931348623157E308"),
            ("1e7", "1.0E7"),
            ("0.0001", "1.0E-4"),
            ("2.5f", "2.5"),
        ] {
            assert_eq!(parse_double(text).map(java_double).as_deref(), Some(shown), "{text}");
        }
        for wrong in ["", "half", "inf", "0.5.5", "1,5"] {
            assert_eq!(parse_double(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn durations_of_share_groups_are_checked() {
        for good in ["latest", "EARLIEST", "by_duration:PT1H", "by_duration:P1DT2H3M4.5S", "by_duration:P2D"] {
            assert!(is_share_offset_reset(good), "{good}");
        }
        for bad in
            ["", "newest", "by_duration:", "by_duration:PT", "by_duration:1H", "by_duration:PT-1H", "by_duration:P1"]
        {
            assert!(!is_share_offset_reset(bad), "{bad}");
        }
        assert_eq!(duration_ms("p1dt2h3m4.5s"), Some(93_784_500));
        assert_eq!(duration_ms("pt99999999999999999h"), None);
    }
}
