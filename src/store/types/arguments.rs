//! The types that calls take for keys, values and ranges of keys.
//!
//! Rust refuses two implementations of a trait that a later `Borrow` in `std` could make overlap. The parameter `How`
//! keeps them apart, and the compiler infers it.
//!
//! Some calls of earlier releases took `impl Borrow`. Two things that their callers may have written must still compile:
//!
//! - The call's type parameters, as in `insert::<K, V>`. So `How` must have no name there, which [`Argument`] allows.
//! - A reference whose type is inferred, as in `&name.into()` for a `String`. A second form that is a reference would make
//!   that ambiguous, so [`AsTableType`] and [`KeyPrefix`](super::KeyPrefix) have none where one was accepted alone.

use super::encoding::{encode_key_by, encode_value_by};
use super::{EncodeError, Encoder, Key, Value};
use std::borrow::Borrow;
use std::ops::{self, Bound, RangeBounds};

/// The argument is the table's type, or a reference to it.
pub enum Exact {}

/// The argument is text or bytes, but not of the table's own type.
pub enum Converted {}

/// An argument that can be passed as a key or a value of type `T`.
///
/// | Table type | Accepted arguments |
/// |---|---|
/// | any type | that type, or a reference to it |
/// | `&str` or `String` | `&str`, `String`, `&String` |
/// | `&[u8]` or `Vec<u8>` | `&[u8]`, `Vec<u8>`, `&Vec<u8>`, `&[u8; N]` |
///
/// The elements of a tuple have exactly the table's types. The compiler infers `How`.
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

/// Like [`AsValue`], but a table that is declared with `String` or `Vec<u8>` takes only that type, or a reference to it.
///
/// `&str` and `&[u8]` are stored like `String` and `Vec<u8>`, and a table that is declared with them takes every form.
#[diagnostic::on_unimplemented(
    message = "the table has keys or values of the type `{T}`, and this call does not take `{Self}` for one",
    label = "pass a `{T}`, or a reference to one",
    note = "for other forms of text and bytes, declare the table with `&str` or `&[u8]`, which reads the same data",
    note = "or call `no_wait().insert`, `no_wait().remove`, or a table's `insert`, `try_load` or `iter_in`"
)]
pub trait AsTableType<'a, T: Value, How> {
    /// Writes the argument as `T` would.
    #[doc(hidden)]
    fn encode_argument(argument: &Self, to: Encoder<'_>);
}

impl<'a, T: Value, A: Borrow<T::SelfType<'a>>> AsTableType<'a, T, Exact> for A {
    #[inline]
    fn encode_argument(argument: &A, to: Encoder<'_>) {
        T::encode(argument.borrow(), to);
    }
}

/// A helper trait that every type implements. Read `impl Argument<Type: Bound>` as `impl Bound`. The detour is needed
/// because Rust allows a nested `impl` within `Bound` only in this form.
pub trait Argument {
    /// Always `Self`.
    type Type;

    /// Returns `argument` unchanged, as a `Self::Type`.
    #[doc(hidden)]
    fn itself(argument: &Self) -> &Self::Type;
}

impl<A> Argument for A {
    type Type = A;

    #[inline]
    fn itself(argument: &A) -> &A {
        argument
    }
}

/// Implements `Converted` arguments. Each line has the trait, the table's type, and the other accepted types.
macro_rules! converted {
    ($($form:ident for $table:ty: $($(const $len:ident in)? $argument:ty),*;)*) => {$($(
        impl<$(const $len: usize)?> $form<'_, $table, Converted> for $argument {
            fn encode_argument(argument: &Self, to: Encoder<'_>) {
                to.variable(argument.as_ref());
            }
        }
    )*)*};
}

converted! {
    AsValue for String: &str;
    AsValue for Vec<u8>: &[u8], const N in &[u8; N];
    AsValue for &'static str: String, &String;
    AsValue for &'static [u8]: Vec<u8>, &Vec<u8>, const N in &[u8; N];
    AsTableType for &'static str: String, &String;
    AsTableType for &'static [u8]: Vec<u8>, &Vec<u8>, const N in &[u8; N];
}

/// [`key_bytes`] for [`AsTableType`].
#[inline]
pub(crate) fn table_key_bytes<'k, K: Key, How>(
    key: &impl Argument<Type: AsTableType<'k, K, How>>,
) -> Result<Vec<u8>, EncodeError> {
    encode_key_by::<K>(|to| AsTableType::encode_argument(Argument::itself(key), to))
}

/// [`value_bytes`] for [`AsTableType`].
#[inline]
pub(crate) fn table_value_bytes<'v, V: Value, How>(
    value: &impl Argument<Type: AsTableType<'v, V, How>>,
) -> Result<Vec<u8>, EncodeError> {
    encode_value_by::<V>(|to| AsTableType::encode_argument(Argument::itself(value), to))
}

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

/// The bounds of a range of keys, as bytes.
pub(crate) type EncodedBounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

fn encode_bounds<A>(
    keys: &impl RangeBounds<A>,
    key_bytes: impl Fn(&A) -> Result<Vec<u8>, EncodeError>,
) -> Result<EncodedBounds, EncodeError> {
    let encode = |bound: Bound<&A>| match bound {
        Bound::Included(key) => key_bytes(key).map(Bound::Included),
        Bound::Excluded(key) => key_bytes(key).map(Bound::Excluded),
        Bound::Unbounded => Ok(Bound::Unbounded),
    };
    Ok((encode(keys.start_bound())?, encode(keys.end_bound())?))
}

/// Any [`RangeBounds<B>`](RangeBounds) whose bounds are [keys of the table's type](AsTableType).
#[diagnostic::on_unimplemented(
    message = "this call does not take `{Self}` as a range of keys of the type `{K}`",
    note = "pass bounds of the type `{K}`, or read the range with `iter_in`"
)]
pub trait KeyBounds<'k, K: Key, B, How> {
    /// Encodes the bounds of the key range.
    #[doc(hidden)]
    fn encode_range(keys: &Self) -> Result<EncodedBounds, EncodeError>;
}

#[diagnostic::do_not_recommend]
impl<'k, K: Key, B: AsTableType<'k, K, How>, How, R: RangeBounds<B>> KeyBounds<'k, K, B, How> for R {
    fn encode_range(keys: &R) -> Result<EncodedBounds, EncodeError> {
        encode_bounds(keys, |key: &B| table_key_bytes::<K, How>(key))
    }
}

/// A range of keys of type `K`: `..`, `1..5`, `"a"..`, `..=&key`, or a pair of [`Bound`]s.
///
/// The range's bounds can be any of the arguments that [`AsValue`] lists. Pass any other [`RangeBounds`] as
/// `(keys.start_bound(), keys.end_bound())`. The compiler infers `How`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a range of keys of the type `{K}`",
    note = "for a generic `RangeBounds`, call a table's `range`, or pass `(keys.start_bound(), keys.end_bound())`"
)]
pub trait KeyRange<K: Key, How> {
    /// Encodes the bounds of the key range.
    #[doc(hidden)]
    fn encode_range(keys: &Self) -> Result<EncodedBounds, EncodeError>;
}

impl<K: Key> KeyRange<K, Exact> for ops::RangeFull {
    fn encode_range(_: &Self) -> Result<EncodedBounds, EncodeError> {
        Ok((Bound::Unbounded, Bound::Unbounded))
    }
}

macro_rules! ranges {
    ($($range:ty),*) => {$(
        impl<'k, K: Key, How, A: AsValue<'k, K, How>> KeyRange<K, How> for $range {
            fn encode_range(keys: &Self) -> Result<EncodedBounds, EncodeError> {
                encode_bounds(keys, key_bytes::<K, How, A>)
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
