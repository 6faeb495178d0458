//! The encodings of numbers, text and other scalar types.

use super::{DecodeError, Decoder, Encoder, Key, Value};
use std::borrow::Cow;
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// Implements fixed-length types. Each line has the type, its name, an order-preserving encoder, and the decoder.
macro_rules! fixed {
    ($($type:ty, $name:expr, $encode:expr, $decode:expr;)*) => {$(
        impl Value for $type {
            type SelfType<'a> = $type;

            fn type_name() -> Cow<'static, str> {
                $name.into()
            }

            fn encode(value: &$type, to: Encoder<'_>) {
                to.fixed(&$encode(*value));
            }

            #[inline]
            fn decode(from: Decoder<'_, '_>) -> Result<$type, DecodeError> {
                from.fixed().and_then($decode)
            }
        }

        impl Key for $type {}
    )*};
}

fixed! {
    (), "()", |()| [], |[]: [u8; 0]| Ok(());
    bool, "bool", |value| [u8::from(value)], |bytes| match bytes {
        [0] => Ok(false),
        [1] => Ok(true),
        _ => Err(DecodeError::new("it is neither 0 nor 1")),
    };
    char, "char", |value| u32::from(value).to_be_bytes(), |bytes| {
        char::from_u32(u32::from_be_bytes(bytes)).ok_or(DecodeError::new("it is not a valid Unicode character"))
    };
    Uuid, "Uuid", Uuid::into_bytes, |bytes| Ok(Uuid::from_bytes(bytes));
    SystemTime, "SystemTime", encode_time, decode_time;
}

/// Integers are big-endian. Signed integers are offset by half of their range, so that negative ones sort first.
macro_rules! integers {
    ($($type:ident)*) => {
        fixed! {$(
            $type, stringify!($type), |value: $type| (value ^ $type::MIN).to_be_bytes(), |bytes| {
                Ok($type::from_be_bytes(bytes) ^ $type::MIN)
            };
        )*}
    };
}

integers!(u16 u32 u64 u128 i8 i16 i32 i64 i128);

/// A floating-point number has a sign and a magnitude. To make the bytes sort like the numbers, all bits of a negative
/// number are inverted, and only the sign bit of any other.
macro_rules! floats {
    ($($type:ident $bits:ident)*) => {
        fixed! {$(
            $type, stringify!($type), |value: $type| {
                let (bits, sign) = (value.to_bits(), $bits::MAX / 2 + 1);
                (if bits & sign == 0 { bits ^ sign } else { !bits }).to_be_bytes()
            }, |bytes| {
                let (bits, sign) = ($bits::from_be_bytes(bytes), $bits::MAX / 2 + 1);
                Ok($type::from_bits(if bits & sign == 0 { !bits } else { bits ^ sign }))
            };
        )*}
    };
}

floats!(f32 u32 f64 u64);

impl Value for u8 {
    type SelfType<'a> = u8;

    fn type_name() -> Cow<'static, str> {
        "u8".into()
    }

    fn encode(value: &u8, to: Encoder<'_>) {
        to.fixed(&[*value]);
    }

    fn decode(from: Decoder<'_, '_>) -> Result<u8, DecodeError> {
        from.fixed().map(|[byte]| byte)
    }

    fn encode_array(array: &[u8], to: Encoder<'_>) {
        to.fixed(array);
    }

    fn decode_array<const N: usize>(from: Decoder<'_, '_>) -> Result<[u8; N], DecodeError> {
        from.fixed()
    }

    fn encode_list(list: &[u8], to: Encoder<'_>) {
        to.variable(list);
    }

    fn decode_list(from: Decoder<'_, '_>) -> Result<Vec<u8>, DecodeError> {
        from.variable().map(<[u8]>::to_vec)
    }
}

impl Key for u8 {}

const NANOS: i128 = 1_000_000_000;

/// Encodes a time as seconds since 1970, rounded down, followed by the remaining nanoseconds.
fn encode_time(time: SystemTime) -> [u8; 12] {
    let nanos = match time.duration_since(SystemTime::UNIX_EPOCH) {
        Ok(after) => after.as_nanos() as i128,
        Err(e) => -(e.duration().as_nanos() as i128),
    };
    // A `SystemTime` has 64 bits for its seconds.
    let seconds = nanos.div_euclid(NANOS) as i64 ^ i64::MIN;
    let mut bytes = [0; 12];
    bytes[..8].copy_from_slice(&seconds.to_be_bytes());
    bytes[8..].copy_from_slice(&(nanos.rem_euclid(NANOS) as u32).to_be_bytes());
    bytes
}

fn decode_time(bytes: [u8; 12]) -> Result<SystemTime, DecodeError> {
    let [a, b, c, d, e, f, g, h, nanos @ ..] = bytes;
    let seconds = i64::from_be_bytes([a, b, c, d, e, f, g, h]) ^ i64::MIN;
    let nanos = Some(u32::from_be_bytes(nanos)).filter(|&nanos| i128::from(nanos) < NANOS);
    let whole_seconds = Duration::from_secs(seconds.unsigned_abs());
    let time = match seconds {
        0.. => SystemTime::UNIX_EPOCH.checked_add(whole_seconds),
        _ => SystemTime::UNIX_EPOCH.checked_sub(whole_seconds),
    };
    let time = time.zip(nanos).and_then(|(time, nanos)| time.checked_add(Duration::from_nanos(nanos.into())));
    time.ok_or(DecodeError::new("the time is out of range"))
}

/// Implements text and byte types. Each line has the type, its `SelfType`, its name, and the decoder.
macro_rules! variable {
    ($($type:ty, $self_type:ty, $name:literal, $decode:expr;)*) => {$(
        impl Value for $type {
            type SelfType<'a> = $self_type;

            fn type_name() -> Cow<'static, str> {
                $name.into()
            }

            fn encode(value: &Self::SelfType<'_>, to: Encoder<'_>) {
                to.variable(value.as_ref());
            }

            #[inline]
            fn decode<'a>(from: Decoder<'_, 'a>) -> Result<Self::SelfType<'a>, DecodeError> {
                from.variable().and_then($decode)
            }
        }

        impl Key for $type {}
    )*};
}

variable! {
    &'static [u8], &'a [u8], "[u8]", Ok;
    &'static str, &'a str, "str", text;
    String, String, "str", |bytes| text(bytes).map(str::to_string);
}

fn text(bytes: &[u8]) -> Result<&str, DecodeError> {
    std::str::from_utf8(bytes).map_err(|_| DecodeError::new("the text is not valid UTF-8"))
}
