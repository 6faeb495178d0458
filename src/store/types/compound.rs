//! Options, arrays, lists and tuples.

use super::{DecodeError, Decoder, Encoder, Key, Value};
use std::borrow::Cow;

/// Passes on the serde types of a compound type's parts.
macro_rules! shapes_of {
    ($($part:ident)*) => {
        const HAS_SHAPE: bool = $($part::HAS_SHAPE)||*;

        #[cfg(feature = "serde")]
        fn serde_types() -> Vec<super::serialized::SerdeType> {
            [$($part::serde_types()),*].into_iter().flatten().collect()
        }
    };
}

/// An `Option` is stored as a 0 for `None`, or as a 1 and the value for `Some`.
impl<T: Value> Value for Option<T> {
    type SelfType<'a> = Option<T::SelfType<'a>>;
    shapes_of!(T);

    fn type_name() -> Cow<'static, str> {
        format!("Option<{}>", T::type_name()).into()
    }

    fn encode(value: &Self::SelfType<'_>, mut to: Encoder<'_>) {
        bool::encode(&value.is_some(), to.item(false));
        if let Some(value) = value {
            T::encode(value, to);
        }
    }

    fn decode<'a>(mut from: Decoder<'_, 'a>) -> Result<Self::SelfType<'a>, DecodeError> {
        if bool::decode(from.item(false))? { T::decode(from).map(Some) } else { Ok(None) }
    }
}

impl<T: Key> Key for Option<T> {}

impl<T: Value, const N: usize> Value for [T; N] {
    type SelfType<'a> = [T::SelfType<'a>; N];
    shapes_of!(T);

    fn type_name() -> Cow<'static, str> {
        format!("[{}; {N}]", T::type_name()).into()
    }

    fn encode(value: &Self::SelfType<'_>, to: Encoder<'_>) {
        T::encode_array(value, to);
    }

    fn decode<'a>(from: Decoder<'_, 'a>) -> Result<Self::SelfType<'a>, DecodeError> {
        T::decode_array(from)
    }
}

impl<T: Key, const N: usize> Key for [T; N] {}

impl<T: Value> Value for Vec<T> {
    type SelfType<'a> = Vec<T::SelfType<'a>>;
    shapes_of!(T);

    fn type_name() -> Cow<'static, str> {
        format!("[{}]", T::type_name()).into()
    }

    fn encode(value: &Self::SelfType<'_>, to: Encoder<'_>) {
        T::encode_list(value, to);
    }

    fn decode<'a>(from: Decoder<'_, 'a>) -> Result<Self::SelfType<'a>, DecodeError> {
        T::decode_list(from)
    }
}

impl<T: Key> Key for Vec<T> {}

macro_rules! tuple {
    ($($first:ident)* => $last:ident) => {
        #[allow(non_snake_case, reason = "each part is named like its type")]
        impl<$($first: Value,)* $last: Value> Value for ($($first,)* $last,) {
            type SelfType<'a> = ($($first::SelfType<'a>,)* $last::SelfType<'a>,);
            shapes_of!($($first)* $last);

            fn type_name() -> Cow<'static, str> {
                let names: &[Cow<'_, str>] = &[$($first::type_name(),)* $last::type_name()];
                match names {
                    [name] => format!("({name},)").into(),
                    names => format!("({})", names.join(", ")).into(),
                }
            }

            #[allow(unused_mut, reason = "a tuple of one part")]
            fn encode(value: &Self::SelfType<'_>, mut to: Encoder<'_>) {
                let ($($first,)* $last,) = value;
                $($first::encode($first, to.item(false));)*
                $last::encode($last, to);
            }

            #[allow(unused_mut, reason = "a tuple of one part")]
            fn decode<'a>(mut from: Decoder<'_, 'a>) -> Result<Self::SelfType<'a>, DecodeError> {
                Ok(($($first::decode(from.item(false))?,)* $last::decode(from)?,))
            }
        }

        impl<$($first: Key,)* $last: Key> Key for ($($first,)* $last,) {}
    };
}

tuple!(=> A);
tuple!(A => B);
tuple!(A B => C);
tuple!(A B C => D);
tuple!(A B C D => E);
tuple!(A B C D E => F);
tuple!(A B C D E F => G);
tuple!(A B C D E F G => H);
