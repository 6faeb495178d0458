//! Checks the parts of a JSON value that its type's shape does not show.
//!
//! With `untagged`, `tag`, `content` and `flatten`, serde buffers the input and never lists the fields, so a change of
//! the type may leave its shape as it was. Such *opaque* parts are therefore compared whenever a value is read: what
//! the type writes must still have the stored fields and numbers.

use super::trace::{Reread, nonsense, pointer};
use crate::store::types::shape::Shape;
use arc_swap::ArcSwapOption;
use serde::Serialize;
use serde_json::{Map, Number, Value as Json};
use std::any::TypeId;
use std::collections::{HashMap, HashSet};
use std::mem::discriminant;
use std::sync::Arc;

/// The most fields and variants of one value that are tested for whether the type knows them. Each test reads the value again.
const PROBES_MAX: usize = 256;
/// A name that no variant has, and that is longer than any.
const UNKNOWN: &str = concat!(module_path!(), ": a variant that only `#[serde(other)]` accepts");

/// The facts about a type with opaque parts, from all tables that the process has opened with it.
#[derive(Clone)]
pub(super) struct OpaqueParts {
    pub shape: Shape,
    /// The names of fields that recorded shapes show, and that the type has lost by a safe change.
    pub removed: HashSet<String>,
    pub reread: Reread,
}

type OpaqueTypes = HashMap<TypeId, Arc<OpaqueParts>, foldhash::fast::FixedState>;

static TYPES: ArcSwapOption<OpaqueTypes> = ArcSwapOption::const_empty();

impl OpaqueParts {
    /// Has the values of the type `id` checked from now on.
    pub fn register(self, id: TypeId) {
        TYPES.rcu(|types| {
            let (mut types, mut parts) = (types.as_deref().cloned().unwrap_or_default(), self.clone());
            if let Some(known) = types.get(&id) {
                parts.shape.opaque.extend(&known.shape.opaque);
                parts.removed.extend(known.removed.iter().cloned());
            }
            types.insert(id, Arc::new(parts));
            Some(Arc::new(types))
        });
    }
}

/// Fails if `value`, which was read from `bytes`, has lost something that is stored in an opaque part.
pub(super) fn check<T: Serialize + 'static>(bytes: &[u8], value: &T) -> Result<(), String> {
    let types = TYPES.load();
    let Some(parts) = types.as_ref().and_then(|types| types.get(&TypeId::of::<T>())) else { return Ok(()) };
    let written = serde_json::to_vec(value).map_err(|e| e.to_string())?;
    if written == bytes {
        return Ok(());
    }
    let parse = |bytes| serde_json::from_slice::<Json>(bytes).map_err(|e| e.to_string());
    let root = parse(bytes)?;
    ValueComparison { parts, root: &root, probed: HashSet::new() }.compare(Some(1), &root, &parse(&written)?, "")
}

struct ValueComparison<'a> {
    parts: &'a OpaqueParts,
    /// The whole stored value.
    root: &'a Json,
    /// The names that were tested, a field's with a number for the size of its object. The elements of a list repeat them.
    probed: HashSet<(&'a str, usize)>,
}

impl<'a> ValueComparison<'a> {
    /// Compares the stored part at the JSON pointer `at` with what the type has made of it. `node` is the part's type,
    /// or `None` inside an opaque part.
    fn compare(&mut self, node: Option<usize>, stored: &'a Json, now: &Json, at: &str) -> Result<(), String> {
        let shape = &self.parts.shape;
        let is_listed = |node: &usize| !shape.opaque.contains(node);
        let node = node.filter(is_listed).map(|node| shape.without_option(node)).filter(is_listed);
        // The outer `None` is for a part that the type does not have, or that it keeps as it is.
        let part = |name, position| node.map_or(Some(None), |node| shape.nodes[node].part(name, position).map(Some));
        match (stored, now) {
            (Json::Object(stored), Json::Object(now)) => {
                let mut added = now.iter().filter(|(name, _)| !stored.contains_key(*name)).collect::<Vec<_>>();
                for (name, value) in stored {
                    let (Some(part), at) = (part(name, 1), pointer(at, name)) else { continue };
                    if let Some(same) = now.get(name) {
                        self.compare(part, value, same, &at)?;
                    } else if node.is_none() && self.is_lost(stored, name, &at) {
                        return Err(format!(
                            "it has no field for `{}`, which would be lost: add `#[serde(alias = {name:?})]` to the \
                             renamed field, or keep the removed one with `#[serde(default, skip_serializing)]`",
                            path_of(&at)
                        ));
                    } else if let Some(n) = added.iter().position(|(_, new)| discriminant(*new) == discriminant(value))
                    {
                        // The stored name is an alias.
                        self.compare(part, value, added.swap_remove(n).1, &at)?;
                    }
                }
                match added.first().filter(|(name, _)| node.is_none() && self.fits_later_variant(stored, name, at)) {
                    Some((name, _)) => Err(format!(
                        "`{}` would read as an earlier `untagged` variant, because that does not need `{name}`: make \
                         that field required",
                        path_of(at)
                    )),
                    None => Ok(()),
                }
            }
            (Json::Array(stored), Json::Array(now)) if node.is_none() && now.len() < stored.len() => {
                Err(format!("it would drop elements of `{}`, as a set does: use the former type", path_of(at)))
            }
            (Json::Array(stored), Json::Array(now)) => {
                // A hash set is written in another order each time, so elements that are unchanged may have moved.
                let (all_stored, all_now) = (HashSet::<&Json>::from_iter(stored), HashSet::<&Json>::from_iter(now));
                let mut changed = stored.iter().enumerate().filter(|(_, element)| !all_now.contains(element));
                let mut new = now.iter().filter(|element| !all_stored.contains(element));
                changed.try_for_each(|(n, element)| match (part("", n), new.next().or(now.get(n))) {
                    (Some(part), Some(now)) => self.compare(part, element, now, &format!("{at}/{n}")),
                    _ => Ok(()),
                })
            }
            (Json::Array(_), Json::Object(_)) if node.is_none() => {
                Err(format!("`{}` was stored as a tuple, and is now a struct: use the former type", path_of(at)))
            }
            (Json::String(stored), Json::String(now))
                if node.is_none() && stored != now && self.makes_no_difference((stored, 0), at, UNKNOWN.into()) =>
            {
                Err(format!("it has no variant {stored:?} for `{}`: add `#[serde(alias = {stored:?})]`", path_of(at)))
            }
            (Json::Number(stored), Json::Number(now)) if node.is_none() && is_rounded(stored, now) => {
                Err(format!("it would round `{}` from {stored} to {now}: use the former number type", path_of(at)))
            }
            _ => Ok(()),
        }
    }

    /// Whether the type ignores a stored field that it does not write. It may instead read it under an alias, or skip
    /// it when writing. Nonsense in its place then makes a difference.
    fn is_lost(&mut self, object: &Map<String, Json>, name: &'a str, at: &str) -> bool {
        let is_settled = object[name].is_null() || self.parts.removed.contains(name);
        !is_settled && self.makes_no_difference((name, object.len()), at, nonsense())
    }

    /// Whether a stored object is read back exactly, once nonsense in the field `added` rules out the variant that has it.
    fn fits_later_variant(&mut self, stored: &'a Map<String, Json>, added: &str, at: &str) -> bool {
        let key = (stored.keys().next().map_or("", String::as_str), usize::MAX - stored.len());
        if self.probed.len() == PROBES_MAX || !self.probed.insert(key) {
            return false;
        }
        let mut altered = self.root.clone();
        if let Some(Json::Object(object)) = altered.pointer_mut(at) {
            object.insert(added.into(), nonsense());
        }
        (self.parts.reread)(&altered).is_some_and(|json| json.pointer(at).and_then(Json::as_object) == Some(stored))
    }

    /// Whether the value reads the same with `other` at `at`. False if a probe with this `key` was made before.
    fn makes_no_difference(&mut self, key: (&'a str, usize), at: &str, other: Json) -> bool {
        if self.probed.len() == PROBES_MAX || !self.probed.insert(key) {
            return false;
        }
        let mut altered = self.root.clone();
        if let Some(part) = altered.pointer_mut(at) {
            *part = other;
        }
        // Only lengths are compared, because a hash set is written in another order each time.
        let len = |json| (self.parts.reread)(json).map(|json| json.to_string().len());
        len(&altered).is_some_and(|altered| Some(altered) == len(self.root))
    }
}

/// Whether `now` is `stored` with fewer significant digits.
fn is_rounded(stored: &Number, now: &Number) -> bool {
    let (Some(before), Some(after), true) = (stored.as_f64(), now.as_f64(), now.is_f64()) else { return false };
    let differs = stored.as_i128().map_or(before != after, |integer| integer != after as i128);
    differs && (before - after).abs() <= before.abs() * f64::from(f32::EPSILON)
}

/// Names the part at a JSON pointer as errors do.
pub(super) fn path_of(pointer: &str) -> String {
    format!("value{}", pointer.replace('/', "."))
}
