//! Decimal numbers of any size, between their digits and Avro's two's complement. Nothing here rounds.

/// The work grows with the square of the length. No database has numbers of this size.
pub const MAX_DIGITS: usize = 900;
const MAX_BYTES: usize = 374;

/// The number `digits` × 10^-`scale`.
pub struct Decimal {
    is_negative: bool,
    /// The highest first, without leading zeros.
    digits: Vec<u8>,
    pub scale: i64,
}

impl Decimal {
    /// Reads `-19.99` or `1.5E3`.
    pub fn parse(text: &str) -> Option<Self> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let unsigned = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let all = [whole, fraction].concat();
        if !(1..=MAX_DIGITS).contains(&all.len()) || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }

        Some(Self {
            is_negative: mantissa.starts_with('-'),
            digits: all.trim_start_matches('0').bytes().map(|digit| digit - b'0').collect(),
            scale: fraction.len() as i64 - i64::from(exponent.parse::<i16>().ok()?),
        })
    }

    pub fn from_bytes(bytes: &[u8], scale: i64) -> Option<Self> {
        if bytes.len() > MAX_BYTES || scale.unsigned_abs() > MAX_DIGITS as u64 {
            return None;
        }

        let is_negative = *bytes.first()? >= 0x80;
        let mut magnitude = bytes.to_vec();
        if is_negative {
            negate(&mut magnitude);
        }
        Some(Self { is_negative, digits: rebase(&magnitude, 256, 10), scale })
    }

    /// `None` if a digit would be lost, or if the result has more than `precision` digits.
    pub fn rescaled(mut self, precision: usize, scale: i64) -> Option<Self> {
        if !self.digits.is_empty() {
            let length = usize::try_from(self.digits.len() as i64 + scale - self.scale).ok()?;
            let loses_digits = self.digits.iter().skip(length).any(|digit| *digit != 0);
            if loses_digits || length > precision.min(MAX_DIGITS) {
                return None;
            }
            self.digits.resize(length, 0);
        }
        Some(Self { scale, ..self })
    }

    /// As few bytes as possible, like Java's `BigInteger`, but `min_bytes` at least.
    pub fn to_bytes(&self, min_bytes: usize) -> Vec<u8> {
        let mut bytes = vec![0; min_bytes.clamp(1, MAX_BYTES)];
        bytes.extend(rebase(&self.digits, 10, 256));
        if self.is_negative {
            negate(&mut bytes);
        }

        let only_signs =
            bytes.windows(2).take_while(|pair| matches!(pair, [0, 0..=0x7f] | [0xff, 0x80..=0xff])).count();
        bytes.split_off(only_signs.min(bytes.len().saturating_sub(min_bytes)))
    }

    /// A JSON number that keeps the scale.
    pub fn text(&self) -> String {
        let sign = if self.is_negative { "-" } else { "" };
        let digits: String = self.digits.iter().map(|digit| char::from(b'0' + digit)).collect();
        match usize::try_from(self.scale) {
            Err(_) => format!("{sign}{digits:0>1}E{}", -self.scale),
            Ok(0) => format!("{sign}{digits:0>1}"),
            Ok(scale) => {
                let mut text = format!("{sign}{digits:0>width$}", width = scale + 1);
                text.insert(text.len() - scale, '.');
                text
            }
        }
    }
}

fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(carry.into());
    }
}

/// The same number in another base. Both have their highest digit first.
fn rebase(digits: &[u8], from: u32, to: u32) -> Vec<u8> {
    let mut result: Vec<u8> = Vec::new();
    for digit in digits {
        let mut carry = u32::from(*digit);
        for place in &mut result {
            carry += u32::from(*place) * from;
            *place = (carry % to) as u8;
            carry /= to;
        }
        while carry > 0 {
            result.push((carry % to) as u8);
            carry /= to;
        }
    }

    result.reverse();
    result
}
