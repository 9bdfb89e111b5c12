//! Resource quantities (`500m`, `1536Mi`, `1e3`) with a precision of a billionth of a unit.
//!
//! The syntax is that of Kubernetes' `resource.Quantity`: a decimal suffix `n u m k M G T P E`, a binary suffix
//! `Ki Mi Gi Ti Pi Ei`, or a decimal exponent. Finer values are rounded away from zero. Output is canonical: it has no
//! fraction and uses the largest suffix that loses no precision.

use std::{cmp::Ordering, fmt, ops, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

const NANOS: i128 = 1_000_000_000;
/// The maximum length of a quantity's text in bytes, far more than any real quantity needs.
const MAX_TEXT_LEN: usize = 128;
const BINARY: [&str; 7] = ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
/// The decimal suffixes, from 10^-9 in steps of 10^3.
const DECIMAL: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];

/// The suffix family that a quantity is printed with. Parsing preserves it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Format {
    /// `1500m`, `2k`
    #[default]
    Decimal,
    /// `1536Mi`
    Binary,
    /// `12e6`
    Exponent,
}

/// An exact quantity. Equality and ordering compare the value and ignore the format.
#[derive(Clone, Copy, Debug, Default)]
pub struct Quantity {
    nanos: i128,
    format: Format,
}

/// The error from parsing a quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuantityError {
    /// The text is not a number with an optional suffix.
    #[error(
        "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
    )]
    Format,
    /// The suffix is unknown.
    #[error("unable to parse quantity's suffix")]
    Suffix,
}

impl Quantity {
    /// Zero, in decimal format.
    pub const ZERO: Self = Self {
        nanos: 0,
        format: Format::Decimal,
    };

    /// Creates a quantity from whole units.
    pub fn from_units(units: i64) -> Self {
        Self {
            nanos: i128::from(units) * NANOS,
            format: Format::Decimal,
        }
    }

    /// Creates a quantity from thousandths of a unit.
    pub fn from_milli(milli: i64) -> Self {
        Self {
            nanos: i128::from(milli) * (NANOS / 1000),
            format: Format::Decimal,
        }
    }

    /// Returns the same value with another output format.
    #[must_use]
    pub fn with_format(self, format: Format) -> Self {
        Self { format, ..self }
    }

    /// Returns the output format.
    pub fn format(&self) -> Format {
        self.format
    }

    /// Returns the value in billionths of a unit.
    pub fn nanos(&self) -> i128 {
        self.nanos
    }

    /// Returns whether the value is zero.
    pub fn is_zero(&self) -> bool {
        self.nanos == 0
    }

    /// Returns the value in whole units, rounded away from zero and clamped to `i64`.
    pub fn value(&self) -> i64 {
        self.rounded(NANOS)
    }

    /// Returns the value in thousandths, rounded away from zero and clamped to `i64`.
    pub fn milli_value(&self) -> i64 {
        self.rounded(NANOS / 1000)
    }

    fn rounded(&self, unit: i128) -> i64 {
        let rounded = div_away(self.nanos, unit);
        i64::try_from(rounded).unwrap_or(if rounded < 0 { i64::MIN } else { i64::MAX })
    }

    /// Returns the saturating sum. If `self` is zero, the result has the format of `other`.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            nanos: self.nanos.saturating_add(other.nanos),
            format: if self.is_zero() {
                other.format
            } else {
                self.format
            },
        }
    }

    /// Returns the saturating product.
    #[must_use]
    pub fn times(self, count: u32) -> Self {
        Self {
            nanos: self.nanos.saturating_mul(i128::from(count)),
            ..self
        }
    }

    /// Returns the saturating difference. If `self` is zero, the result has the format of `other`.
    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        self.plus(Self {
            nanos: other.nanos.saturating_neg(),
            format: other.format,
        })
    }
}

/// Divides and rounds away from zero. `by` must be positive.
fn div_away(nanos: i128, by: i128) -> i128 {
    let quotient = nanos / by;
    match nanos % by {
        0 => quotient,
        rest => quotient + rest.signum(),
    }
}

impl PartialEq for Quantity {
    fn eq(&self, other: &Self) -> bool {
        self.nanos == other.nanos
    }
}

impl Eq for Quantity {}

impl PartialOrd for Quantity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Quantity {
    fn cmp(&self, other: &Self) -> Ordering {
        self.nanos.cmp(&other.nanos)
    }
}

impl ops::AddAssign for Quantity {
    fn add_assign(&mut self, other: Self) {
        *self = self.plus(other);
    }
}

impl ops::SubAssign for Quantity {
    fn sub_assign(&mut self, other: Self) {
        *self = self.minus(other);
    }
}

impl std::iter::Sum for Quantity {
    fn sum<I: Iterator<Item = Self>>(amounts: I) -> Self {
        amounts.fold(Self::ZERO, Self::plus)
    }
}

impl FromStr for Quantity {
    type Err = QuantityError;

    fn from_str(text: &str) -> Result<Self, QuantityError> {
        if text.len() > MAX_TEXT_LEN {
            return Err(QuantityError::Format);
        }
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        let number_len = unsigned
            .find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(unsigned.len());
        let (number, suffix) = unsigned.split_at(number_len);
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.len() + fraction.len() == 0 || fraction.contains('.') {
            return Err(QuantityError::Format);
        }
        if !is_suffix(suffix) {
            return Err(QuantityError::Format);
        }
        let (format, scale) = scale_of(suffix)?;
        let magnitude = scaled(whole, fraction, scale);
        // Like Kubernetes, cap an overflowing value at the largest i64.
        let magnitude = magnitude.unwrap_or(i128::from(i64::MAX) * NANOS);
        let small = magnitude < NANOS;
        Ok(Self {
            nanos: if text.starts_with('-') {
                -magnitude
            } else {
                magnitude
            },
            format: if format == Format::Binary && small && magnitude > 0 {
                Format::Decimal
            } else {
                format
            },
        })
    }
}

/// The multiplier of a suffix.
#[derive(Clone, Copy)]
enum Scale {
    Ten(i32),
    Kibi(u32),
}

/// Returns whether a text is syntactically a suffix, known or not: suffix letters followed by an optional exponent.
fn is_suffix(text: &str) -> bool {
    let rest = text.trim_start_matches(|letter| "eEinumkKMGTP".contains(letter));
    let digits = rest.strip_prefix(['+', '-']).unwrap_or(rest);
    digits.bytes().all(|digit| digit.is_ascii_digit())
}

fn scale_of(suffix: &str) -> Result<(Format, Scale), QuantityError> {
    if let Some(power) = BINARY.iter().skip(1).zip(1..).find(|(s, _)| **s == suffix) {
        return Ok((Format::Binary, Scale::Kibi(power.1)));
    }
    if let Some(power) = DECIMAL.iter().zip(-3..).find(|(s, _)| **s == suffix) {
        return Ok((Format::Decimal, Scale::Ten(3 * power.1)));
    }
    let exponent = suffix
        .strip_prefix(['e', 'E'])
        .ok_or(QuantityError::Suffix)?;
    let digits = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
    if digits.is_empty() || digits.len() > 9 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Err(QuantityError::Suffix);
    }
    let exponent: i32 = exponent.parse().map_err(|_| QuantityError::Suffix)?;
    Ok((Format::Exponent, Scale::Ten(exponent)))
}

/// Returns `whole.fraction` × scale in billionths, rounded up, or `None` on overflow.
fn scaled(whole: &str, fraction: &str, scale: Scale) -> Option<i128> {
    let whole = whole.trim_start_matches('0');
    let fraction = fraction.trim_end_matches('0');
    let digits = [whole, fraction].concat();
    let digits = digits.trim_start_matches('0');
    if digits.is_empty() {
        return Some(0);
    }
    let decimal_places = i32::try_from(fraction.len()).ok()?;
    let (ten, factor) = match scale {
        Scale::Ten(exponent) => (9_i32.saturating_add(exponent) - decimal_places, 1),
        Scale::Kibi(power) => (9 - decimal_places, 1024_i128.pow(power)),
    };
    // digits × factor × 10^ten
    if ten >= 0 {
        let digits: i128 = digits.parse().ok()?;
        let power = 10_i128.checked_pow(u32::try_from(ten).ok()?)?;
        return digits.checked_mul(factor)?.checked_mul(power);
    }
    let drop = usize::try_from(-i64::from(ten)).ok()?;
    divided(digits, factor, drop)
}

/// Returns `digits × factor / 10^drop`, rounded up. Long inputs are cut to 30 digits so that they fit in an `i128`.
fn divided(digits: &str, factor: i128, drop: usize) -> Option<i128> {
    if digits.len() > 30 {
        // Digits after the 30th only affect the rounding, so it is enough to know whether any is non-zero.
        let (head, tail) = digits.split_at(30);
        let more = i128::from(tail.bytes().any(|b| b != b'0'));
        if tail.len() > drop {
            let value = divided(head, factor, 0)?;
            return value.checked_mul(10_i128.checked_pow(u32::try_from(tail.len() - drop).ok()?)?);
        }
        let head: i128 = head.parse().ok()?;
        return Some(divide_up(
            head.checked_add(more)?.checked_mul(factor)?,
            drop - tail.len(),
        ));
    }
    let digits: i128 = digits.parse().ok()?;
    Some(divide_up(digits.checked_mul(factor)?, drop))
}

fn divide_up(value: i128, drop: usize) -> i128 {
    match u32::try_from(drop)
        .ok()
        .and_then(|drop| 10_i128.checked_pow(drop))
    {
        Some(power) => div_away(value, power),
        None => i128::from(value > 0),
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kibi = 1024 * NANOS.unsigned_abs();
        // Binary suffixes cannot express fractions, so a non-integer is printed in decimal without loss.
        if self.format == Format::Binary
            && self.nanos.unsigned_abs() >= kibi
            && self.nanos % NANOS == 0
        {
            let mut number = self.nanos / NANOS;
            let mut power = 0;
            while number % 1024 == 0 && power + 1 < BINARY.len() {
                number /= 1024;
                power += 1;
            }
            return write!(f, "{number}{}", BINARY[power]);
        }
        if self.nanos == 0 {
            return f.write_str("0");
        }
        let mut number = self.nanos;
        let mut power = 0;
        while number % 1000 == 0 && power + 1 < DECIMAL.len() {
            number /= 1000;
            power += 1;
        }
        if self.format == Format::Exponent {
            return match i64::try_from(power).unwrap_or_default() * 3 - 9 {
                0 => write!(f, "{number}"),
                exponent => write!(f, "{number}e{exponent}"),
            };
        }
        write!(f, "{number}{}", DECIMAL[power])
    }
}

impl Serialize for Quantity {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Quantity {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl de::Visitor<'_> for Visitor {
            type Value = Quantity;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a quantity")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Quantity, E> {
                text.parse().map_err(E::custom)
            }

            fn visit_i64<E: de::Error>(self, units: i64) -> Result<Quantity, E> {
                Ok(Quantity::from_units(units))
            }

            fn visit_u64<E: de::Error>(self, units: u64) -> Result<Quantity, E> {
                units.to_string().parse().map_err(E::custom)
            }

            fn visit_f64<E: de::Error>(self, units: f64) -> Result<Quantity, E> {
                units.to_string().parse().map_err(E::custom)
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}

impl From<&Quantity> for k8s_openapi::apimachinery::pkg::api::resource::Quantity {
    fn from(quantity: &Quantity) -> Self {
        Self(quantity.to_string())
    }
}

impl TryFrom<&k8s_openapi::apimachinery::pkg::api::resource::Quantity> for Quantity {
    type Error = QuantityError;

    fn try_from(
        quantity: &k8s_openapi::apimachinery::pkg::api::resource::Quantity,
    ) -> Result<Self, QuantityError> {
        quantity.0.parse()
    }
}
