//! The types that a table is stored with, and the check of a declaration against them.
//!
//! The shapes of serde types can be long, so a table's entry has only their hash. The text is in
//! entries of its own, which tables share. It is read once for each type with which a process opens the table.

use super::{Catalog, SHAPES};
use crate::store::error::StoreError;
use crate::store::tree::node;
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::types::{Key, Table, Value, internal_key};
use std::sync::Arc;

/// In a table's entry, this and the hash of the shapes follow the name of the value type.
const HASH_MARK: &str = "\0shapes ";

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct TableTypes {
    /// The type names of the keys and values.
    pub names: [String; 2],
    /// The shapes with which values were written. None if the values have no serde type, or none was recorded yet.
    pub shapes: Option<StoredShapes>,
}

#[derive(Clone, Eq, Debug)]
pub(crate) struct StoredShapes {
    hash: u64,
    /// The text, if the catalog may still lack it.
    text: Option<Arc<str>>,
}

impl PartialEq for StoredShapes {
    fn eq(&self, other: &StoredShapes) -> bool {
        self.hash == other.hash
    }
}

impl TableTypes {
    pub fn of<K: Key, V: Value>(table: &Table<'_, K, V>) -> TableTypes {
        TableTypes { names: table.types(), shapes: None }
    }

    pub(super) fn encode_value_type(&self) -> String {
        let name = &self.names[1];
        self.shapes.as_ref().map_or_else(|| name.clone(), |shapes| format!("{name}{HASH_MARK}{:x}", shapes.hash))
    }

    pub(super) fn decode(key: String, mut value: String) -> TableTypes {
        let split = value.rsplit_once(HASH_MARK);
        let hash = split.and_then(|(name, hash)| Some((name.len(), u64::from_str_radix(hash, 16).ok()?)));
        value.truncate(hash.map_or(value.len(), |(len, _)| len));
        TableTypes { names: [key, value], shapes: hash.map(|(_, hash)| StoredShapes { hash, text: None }) }
    }

    /// Fails if the declared type names differ from the stored ones.
    pub fn check_names<K: Key, V: Value>(&self, table: &Table<'_, K, V>) -> Result<(), StoreError> {
        if table.has_types(&self.names) {
            return Ok(());
        }
        Err(StoreError::OtherTypes { table: table.name().into(), stored: self.names.clone(), asked: table.types() })
    }

    /// Fails if the table cannot be read as it is declared.
    pub fn check_read<K: Key, V: Value>(
        &self,
        table: &Table<'_, K, V>,
        pages: &impl ReadPages,
    ) -> Result<(), StoreError> {
        if self.shapes.is_none() { self.check_names(table) } else { self.check_write(table, pages).map(drop) }
    }

    /// Like `check_read`. Returns the shapes that the table must have once a value is written, if it lacks them.
    pub fn check_write<K: Key, V: Value>(
        &self,
        table: &Table<'_, K, V>,
        pages: &impl ReadPages,
    ) -> Result<Option<StoredShapes>, StoreError> {
        self.check_names(table)?;
        self.lacked_shapes::<V>(table.name(), pages)
    }

    /// The part of `check_write` that checks shapes.
    #[cfg_attr(
        not(feature = "serde"),
        allow(unused_variables, clippy::extra_unused_type_parameters, reason = "no type has a shape")
    )]
    pub fn lacked_shapes<V: Value>(
        &self,
        table: &str,
        pages: &impl ReadPages,
    ) -> Result<Option<StoredShapes>, StoreError> {
        #[cfg(feature = "serde")]
        if V::HAS_SHAPE {
            return verdicts::of::<V>(self, pages)?.map_err(|change| changed(table, change));
        }
        Ok(None)
    }

    /// Rises whenever an encoded value has shown more of some type's shape. `check_write` may then have another result.
    pub fn generation() -> u64 {
        cfg_select! {
            feature = "serde" => crate::store::types::serialized::generation(),
            _ => 0,
        }
    }

    /// Whether a `V` can be written without a check of its shape, and without recording it.
    #[cfg_attr(not(feature = "serde"), allow(clippy::extra_unused_type_parameters, reason = "no type has a shape"))]
    pub fn is_ready_for<V: Value>(&self) -> bool {
        #[cfg(feature = "serde")]
        if V::HAS_SHAPE {
            return matches!(verdicts::known::<V>(self), Some(Ok(None)));
        }
        true
    }
}

impl Catalog {
    /// Stores the text of a table's shapes, in pieces that fit into entries.
    pub(super) fn put_shapes(&self, pages: &mut impl PagesMut, types: &TableTypes) -> Result<(), StoreError> {
        let Some(StoredShapes { hash, text: Some(text) }) = &types.shapes else { return Ok(()) };
        let key = |piece| internal_key::<(u8, u64, u32)>(&(SHAPES, *hash, piece));
        let pieces = text.as_bytes().chunks(node::inline_max(pages.page_size(), key(0).len()) / 2);
        (0..).zip(pieces).try_for_each(|(n, piece)| self.put(pages, &key(n), piece))
    }
}

#[cfg(any(feature = "serde", feature = "cli"))]
use crate::store::types::shape::{ShapeChange, ShapeVersions};

#[cfg(any(feature = "serde", feature = "cli"))]
fn changed(table: &str, ShapeChange { field, change }: ShapeChange) -> StoreError {
    StoreError::ChangedType { table: table.into(), field, change }
}

#[cfg(any(feature = "serde", feature = "cli"))]
impl StoredShapes {
    fn of(versions: &ShapeVersions) -> StoredShapes {
        use std::hash::BuildHasher;
        let text = versions.text();
        StoredShapes { hash: foldhash::quality::FixedState::default().hash_one(&text), text: Some(text.into()) }
    }
}

#[cfg(any(feature = "serde", feature = "cli"))]
impl TableTypes {
    /// The shapes with which the table was written.
    pub fn versions(&self, pages: &impl ReadPages) -> Result<ShapeVersions, StoreError> {
        let Some(StoredShapes { hash, text }) = &self.shapes else { return Ok(ShapeVersions::default()) };
        let mut bytes = text.as_deref().unwrap_or_default().as_bytes().to_vec();
        if text.is_none()
            && let Some(catalog) = Catalog::find(pages)?
        {
            let mut pieces = catalog.with_prefix(super::internal_prefix::<(u8, u64)>(&(SHAPES, *hash)));
            while let Some((_, piece)) = pieces.next(pages)? {
                bytes.extend_from_slice(&catalog.inline(piece)?);
            }
        }
        let versions = str::from_utf8(&bytes).ok().and_then(ShapeVersions::parse).filter(|all| !all.0.is_empty());
        Ok(versions.ok_or_else(|| super::DecodeError::new("the recorded shapes of the table's values are damaged"))?)
    }

    /// The shapes that the table must have once it holds values that were written with the shapes in `text`. Fails if the
    /// newest type would not read all values.
    #[cfg(feature = "cli")]
    pub fn joined(&self, table: &str, text: &str, pages: &impl ReadPages) -> Result<StoredShapes, StoreError> {
        let mut all = ShapeVersions::parse(text).filter(|all| !all.0.is_empty());
        let all = all.as_mut().ok_or_else(|| super::DecodeError::new("the shapes of the values are not valid"))?;
        let mut own = self.versions(pages)?;
        if let Some(mut newest) = own.0.pop() {
            all.check(&mut newest).map_err(|change| changed(table, change))?;
            // The table's own type stays the newest.
            let others = std::mem::replace(all, ShapeVersions(vec![newest]));
            for version in own.0.into_iter().chain(others.0) {
                all.add(version);
            }
            all.0.rotate_left(1);
        }
        Ok(StoredShapes::of(all))
    }
}

/// Remembers the results of checks for the whole process, so that opening a table takes one lookup.
#[cfg(feature = "serde")]
mod verdicts {
    use super::*;
    use crate::store::types::serialized::SerdeType;
    use arc_swap::ArcSwapOption;
    use std::any::TypeId;
    use std::collections::HashMap;

    /// With more results than this, all are forgotten.
    const KNOWN_MAX: usize = 4096;

    type ShapeVerdict = Result<Option<StoredShapes>, ShapeChange>;
    type ShapeVerdicts = HashMap<(TypeId, Option<u64>, u64), ShapeVerdict, foldhash::fast::FixedState>;

    static KNOWN: ArcSwapOption<ShapeVerdicts> = ArcSwapOption::const_empty();

    fn key<V: Value>(types: &TableTypes) -> (TypeId, Option<u64>, u64) {
        (TypeId::of::<V>(), types.shapes.as_ref().map(|shapes| shapes.hash), TableTypes::generation())
    }

    pub fn known<V: Value>(types: &TableTypes) -> Option<ShapeVerdict> {
        KNOWN.load().as_ref()?.get(&key::<V>(types)).cloned()
    }

    pub fn of<V: Value>(types: &TableTypes, pages: &impl ReadPages) -> Result<ShapeVerdict, StoreError> {
        if let Some(known) = known::<V>(types) {
            return Ok(known);
        }
        // Shapes may grow during the check, which must then be repeated.
        let key = key::<V>(types);
        let mut versions = types.versions(pages)?;
        let verdict = SerdeType::admit(&V::serde_types(), &mut versions);
        let verdict = verdict.map(|is_new| is_new.then(|| StoredShapes::of(&versions)));
        KNOWN.rcu(|known| {
            let mut known = known.as_deref().filter(|known| known.len() < KNOWN_MAX).cloned().unwrap_or_default();
            known.insert(key, verdict.clone());
            Some(Arc::new(known))
        });
        Ok(verdict)
    }
}
