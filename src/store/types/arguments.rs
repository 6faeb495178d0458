//! The types that calls take for keys, values and ranges of keys.
//!
//! Rust refuses two implementations of a trait that a later `Borrow` in `std` could make overlap. The parameter `How`
//! keeps them apart. Exactly one of them fits each argument, so the compiler infers it.

use super::encoding::{encode_key_by, encode_prefix_by, encode_value_by};
use super::{EncodeError, Encoder, Key, Value, prefix_end};
use crate::store::collections::ranges::{ByteRange, key_range};
use std::borrow::Borrow;
use std::marker::PhantomData;
use std::ops::{self, Bound, RangeBounds};

/// The argument is the table's type, or a reference to it.
pub enum Exact {}

/// The argument is text or bytes of another type than the table's, or a tuple with such a part.
pub struct Converted<Parts = ()>(PhantomData<Parts>);

/// The argument has the first columns of a tuple.
pub struct FirstColumns<Parts>(PhantomData<Parts>);

/// An argument that can be passed as a key or a value of type `T`.
///
/// | Table type | Accepted arguments |
/// |---|---|
/// | any type | that type, or a reference to it |
/// | `&str` or `String` | `&str`, `String`, `&String` |
/// | `&[u8]` or `Vec<u8>` | `&[u8]`, `Vec<u8>`, `&Vec<u8>`, `&[u8; N]` |
/// | a tuple of up to six types | a tuple of such arguments |
///
/// The compiler infers `How`.
#[diagnostic::on_unimplemented(
    message = "the table has keys or values of the type `{T}`, and `{Self}` is not one",
    label = "pass a `{T}`, or a reference to one"
)]
pub trait AsValue<'a, T: Value, How> {
    /// Writes the argument as `T` would.
    #[doc(hidden)]
    fn encode_argument(argument: &Self, to: Encoder<'_>);
}

impl<'a, T: Value, A: Borrow<T::SelfType<'a>>> AsValue<'a, T, Exact> for A {
    #[inline]
    fn encode_argument(argument: &A, to: Encoder<'_>) {
        T::encode(argument.borrow(), to);
    }
}

/// Implements `Converted` arguments. Each line has the table's type, and the other accepted types.
macro_rules! converted {
    ($($table:ty: $($(const $len:ident in)? $argument:ty),*;)*) => {$($(
        impl<$(const $len: usize)?> AsValue<'_, $table, Converted> for $argument {
            fn encode_argument(argument: &Self, to: Encoder<'_>) {
                to.variable(argument.as_ref());
            }
        }
    )*)*};
}

converted! {
    String: &str;
    Vec<u8>: &[u8], const N in &[u8; N];
    &'static str: String, &String;
    &'static [u8]: Vec<u8>, &Vec<u8>, const N in &[u8; N];
}

/// The arguments for `T`, other than `T` itself.
pub trait OtherForm<'a, T: Value, How>: AsValue<'a, T, How> {}

impl<'a, T: Value> OtherForm<'a, T, Exact> for &T::SelfType<'a> {}
impl<'a, T: Value, A: AsValue<'a, T, Converted<Parts>>, Parts> OtherForm<'a, T, Converted<Parts>> for A {}

/// Implements `AsValue` for tuples of other arguments than the table's types. There is one implementation for each
/// position of the first such part. A part is listed with its index, its type in the table, its argument and its `How`.
macro_rules! converted_tuples {
    ([$($before:tt)*]) => {};
    (
        [$(($b:tt $B:ident $_x:ident $_h:ident))*] ($i:tt $T:ident $X:ident $H:ident)
        $(($a:tt $A:ident $Y:ident $G:ident))*
    ) => {
        #[doc(hidden)]
        #[diagnostic::do_not_recommend]
        impl<'a, $($B: Value,)* $T: Value, $X: OtherForm<'a, $T, $H>, $H, $($A: Value, $Y: AsValue<'a, $A, $G>, $G,)*>
            AsValue<'a, ($($B,)* $T, $($A,)*), Converted<($H, $($G,)*)>> for ($($B::SelfType<'a>,)* $X, $($Y,)*)
        {
            fn encode_argument(argument: &Self, mut to: Encoder<'_>) {
                let last = [$($b,)* $i, $($a,)*].len() - 1;
                $($B::encode(&argument.$b, to.item(false));)*
                $X::encode_argument(&argument.$i, to.item($i == last));
                $($Y::encode_argument(&argument.$a, to.item($a == last));)*
            }
        }
        converted_tuples!([$(($b $B $_x $_h))* ($i $T $X $H)] $(($a $A $Y $G))*);
    };
}

/// A prefix of keys of type `K`: the beginning of text or bytes, or the first columns of a tuple, as a tuple.
///
/// Keys `(&str, u64, bool)` can begin with `("Ada",)`, and with `("Ada", 7)`. The compiler infers `How`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a prefix of keys of the type `{K}`",
    note = "for keys that are tuples, pass the first columns as a tuple, as in `(\"Ada\",)`"
)]
pub trait KeyPrefix<K: Key, How> {
    /// The encoded prefix, with which exactly the matching keys begin.
    #[doc(hidden)]
    fn encode_prefix(prefix: &Self) -> Result<Vec<u8>, EncodeError>;
}

/// Implements `KeyPrefix` for text and bytes. Each line has the key type, and what its prefixes must refer to.
macro_rules! prefixes {
    ($($key:ty: $prefix:ty;)*) => {$(
        impl<P: AsRef<$prefix>> KeyPrefix<$key, Exact> for P {
            fn encode_prefix(prefix: &P) -> Result<Vec<u8>, EncodeError> {
                Ok(prefix.as_ref().into())
            }
        }
    )*};
}

prefixes! {
    &'static str: str;
    String: str;
    &'static [u8]: [u8];
    Vec<u8>: [u8];
}

/// Implements `KeyPrefix` for each number of first columns. The parts are listed as for `converted_tuples`.
macro_rules! tuple_prefixes {
    ([$($first:tt)*] $last:tt) => {};
    ([$(($i:tt $T:ident $X:ident $H:ident))*] ($j:tt $U:ident $Y:ident $G:ident) $(($_a:tt $A:ident $_y:ident $_g:ident))+) => {
        #[doc(hidden)]
        impl<'a, $($T: Key, $X: AsValue<'a, $T, $H>, $H,)* $U: Key, $Y: AsValue<'a, $U, $G>, $G, $($A: Key,)+>
            KeyPrefix<($($T,)* $U, $($A,)+), FirstColumns<($($H,)* $G,)>> for ($($X,)* $Y,)
        {
            fn encode_prefix(prefix: &Self) -> Result<Vec<u8>, EncodeError> {
                encode_prefix_by::<($($T,)* $U,)>(|mut to| {
                    $($X::encode_argument(&prefix.$i, to.item(false));)*
                    $Y::encode_argument(&prefix.$j, to.item(false));
                })
            }
        }
        tuple_prefixes!([$(($i $T $X $H))* ($j $U $Y $G)] $(($_a $A $_y $_g))+);
    };
}

/// Calls both macros for the tuples of each length.
macro_rules! tuples {
    ([$($done:tt)*]) => {};
    ([$($done:tt)*] $next:tt $($rest:tt)*) => {
        converted_tuples!([] $($done)* $next);
        tuple_prefixes!([] $($done)* $next);
        tuples!([$($done)* $next] $($rest)*);
    };
}

tuples!([] (0 A XA HA) (1 B XB HB) (2 C XC HC) (3 D XD HD) (4 E XE HE) (5 F XF HF));

/// Encodes an argument as a key.
#[inline]
pub(crate) fn key_bytes<'k, K: Key, How, A: AsValue<'k, K, How>>(key: &A) -> Result<Vec<u8>, EncodeError> {
    encode_key_by::<K>(|to| A::encode_argument(key, to))
}

/// Encodes an argument as a value.
#[inline]
pub(crate) fn value_bytes<'v, V: Value, How, A: AsValue<'v, V, How>>(value: &A) -> Result<Vec<u8>, EncodeError> {
    encode_value_by::<V>(|to| A::encode_argument(value, to))
}

/// The range of the keys that begin with a prefix.
pub(crate) fn prefix_range<K: Key, How>(prefix: &impl KeyPrefix<K, How>) -> Result<ByteRange, EncodeError> {
    let from = KeyPrefix::encode_prefix(prefix)?;
    Ok((from.clone(), prefix_end(from)))
}

/// A range of keys of type `K`: `..`, `1..5`, `"a"..`, `..=&key`, a pair of [`Bound`]s, or any other [`RangeBounds`] of `K`.
///
/// The bounds can be any of the arguments that [`AsValue`] lists. For keys that are tuples they can also be the first
/// columns: `("a",)..=("c",)` has all keys whose first column is from `"a"` to `"c"`. The compiler infers `How`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a range of keys of the type `{K}`",
    note = "pass a generic `RangeBounds` of another type as `(keys.start_bound(), keys.end_bound())`"
)]
pub trait KeyRange<K: Key, How> {
    /// Encodes the key range.
    #[doc(hidden)]
    fn encode_range(keys: &Self) -> Result<ByteRange, EncodeError>;
}

type EncodedBounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

fn encode_bounds<A>(
    keys: &impl RangeBounds<A>,
    key_bytes: fn(&A) -> Result<Vec<u8>, EncodeError>,
) -> Result<EncodedBounds, EncodeError> {
    let encode = |bound: Bound<&A>| match bound {
        Bound::Included(key) => key_bytes(key).map(Bound::Included),
        Bound::Excluded(key) => key_bytes(key).map(Bound::Excluded),
        Bound::Unbounded => Ok(Bound::Unbounded),
    };
    Ok((encode(keys.start_bound())?, encode(keys.end_bound())?))
}

/// The key range within two bounds, each of which stands for all keys that begin with it.
fn range_of_prefixes((from, to): EncodedBounds) -> ByteRange {
    let to = match to {
        Bound::Included(prefix) => prefix_end(prefix),
        Bound::Excluded(prefix) => Some(prefix),
        Bound::Unbounded => None,
    };
    match from {
        Bound::Included(prefix) => (prefix, to),
        Bound::Excluded(prefix) => prefix_end(prefix).map_or((Vec::new(), Some(Vec::new())), |from| (from, to)),
        Bound::Unbounded => (Vec::new(), to),
    }
}

// `How` is `K`, so that a call can name the type of its bounds, as in `range::<u64>(..)`.
impl<'k, K: Key, R: RangeBounds<K::SelfType<'k>>> KeyRange<K, K> for R {
    fn encode_range(keys: &R) -> Result<ByteRange, EncodeError> {
        encode_bounds(keys, key_bytes::<K, Exact, K::SelfType<'k>>).map(key_range)
    }
}

macro_rules! ranges {
    ($($range:ty),*) => {$(
        #[doc(hidden)]
        #[diagnostic::do_not_recommend]
        impl<'k, K: Key, Parts, A: AsValue<'k, K, Converted<Parts>>> KeyRange<K, Converted<Parts>> for $range {
            fn encode_range(keys: &Self) -> Result<ByteRange, EncodeError> {
                encode_bounds(keys, key_bytes::<K, _, A>).map(key_range)
            }
        }

        #[doc(hidden)]
        #[diagnostic::do_not_recommend]
        impl<K: Key, Parts, A: KeyPrefix<K, FirstColumns<Parts>>> KeyRange<K, FirstColumns<Parts>> for $range {
            fn encode_range(keys: &Self) -> Result<ByteRange, EncodeError> {
                encode_bounds(keys, A::encode_prefix).map(range_of_prefixes)
            }
        }
    )*};
}

ranges!(ops::Range<A>, ops::RangeFrom<A>, ops::RangeTo<A>, ops::RangeInclusive<A>, ops::RangeToInclusive<A>);
ranges!((Bound<A>, Bound<A>));

/// Implemented for a table's value type if the closure of [`WriteTable::update`](crate::WriteTable::update) may return
/// the type `New` for it.
///
/// `New` is `String` for `&str`, and `Vec<u8>` for `&[u8]`. For a value type that borrows nothing, `New` is that type
/// itself.
#[diagnostic::on_unimplemented(
    message = "the closure of `update` cannot return `{New}` for values of the type `{Self}`",
    note = "return a `String` for `&str`, and a `Vec<u8>` for `&[u8]`; open a table of tuples with `String` for `&str`"
)]
pub trait Updatable<New>: Value {
    /// Encodes the value that the closure of an update has returned.
    #[doc(hidden)]
    fn encode_new(new: &New, to: Encoder<'_>);
}

impl<V: for<'v> Value<SelfType<'v> = New>, New> Updatable<New> for V {
    fn encode_new(new: &New, to: Encoder<'_>) {
        V::encode(new, to);
    }
}

impl Updatable<String> for &'static str {
    fn encode_new(new: &String, to: Encoder<'_>) {
        String::encode(new, to);
    }
}

impl Updatable<Vec<u8>> for &'static [u8] {
    fn encode_new(new: &Vec<u8>, to: Encoder<'_>) {
        Vec::<u8>::encode(new, to);
    }
}
