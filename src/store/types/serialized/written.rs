//! Finds the `untagged` enums in the values that a program writes.
//!
//! Made-up values cannot reach every such enum, but a written value reaches each one that it depends on. The first time
//! that a process writes some part of a type, it examines that part. An enum that it finds joins the type's shape, which a
//! table records in the same commit as the value.

use super::opaque::path_of;
use super::trace::{has_opaque_parts, pointer};
use super::{SerdeFormat, fingerprint, redact, untagged};
use crate::store::types::shape::UntaggedEnum;
use arc_swap::ArcSwapOption;
use foldhash::fast::FixedState;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use std::any::TypeId;
use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The most marks up to which each new field is examined, and not only each new type. A map may pass for a struct.
const MARKS_MAX: usize = 1 << 16;
/// The most ways to one field that are examined, because a recursive type has no end of them.
const WAYS_MAX: u64 = 3;
/// A longer array or object is taken for a list or map, whose elements the type can do without.
const FIXED_LEN_MAX: usize = 64;

type PartMarks = HashSet<u64, FixedState>;

/// The parts of one type that were examined, and the enums among them.
#[derive(Clone, Default)]
struct WrittenParts {
    /// None if the type's shape shows all parts.
    examined: Option<PartMarks>,
    enums: Vec<UntaggedEnum>,
}

static TYPES: ArcSwapOption<HashMap<TypeId, Arc<WrittenParts>, FixedState>> = ArcSwapOption::const_empty();
static GENERATION: AtomicU64 = AtomicU64::new(0);

/// Rises whenever the shape of some type has grown.
pub(crate) fn generation() -> u64 {
    GENERATION.load(Ordering::Acquire)
}

/// The enums that values of the type `id` have shown so far.
pub(super) fn enums(id: TypeId) -> Vec<UntaggedEnum> {
    TYPES.load().as_ref().and_then(|types| Some(types.get(&id)?.enums.clone())).unwrap_or_default()
}

/// Takes the fingerprint of a value that is to be written as JSON, and examines its new parts.
pub(super) fn fingerprint<T: Serialize + DeserializeOwned + 'static>(value: &T) -> Result<u64, String> {
    let (id, types) = (TypeId::of::<T>(), TYPES.load());
    let Some(parts) = types.as_ref().and_then(|types| types.get(&id)) else {
        let examined = has_opaque_parts::<T>().then(PartMarks::default);
        update(id, |parts| parts.examined = parts.examined.take().or(examined.clone()));
        return fingerprint(value);
    };
    let Some(examined) = &parts.examined else { return fingerprint::of(value, SerdeFormat::Json, None) };
    let (hash, PartTrail { examined, new, .. }) = PartTrail::follow(value, examined)?;
    // The caller refuses a value that JSON cannot hold, and its parts stay new.
    if let Cow::Owned(examined) = examined
        && let Ok(Ok(json)) = serde_json::to_vec(value).map(|bytes| serde_json::from_slice::<Json>(&bytes))
    {
        let found = new.iter().filter_map(|part| examine::<T>(&json, part).transpose());
        publish(id, &examined, &found.collect::<Result<Vec<_>, _>>()?);
    }
    Ok(hash)
}

/// `json` without the elements of lists and maps that `path` does not need. Up to `fixed_len` elements or fields may be
/// those of a tuple or struct, and stay.
fn shortened(json: &Json, path: &[PartStep], fixed_len: usize) -> Json {
    let step = path.first().map(PartStep::text);
    let part =
        |name: &str, json| shortened(json, if step.as_deref() == Some(name) { &path[1..] } else { &[] }, fixed_len);
    match json {
        Json::Array(elements) => {
            let is_list = elements.len() > fixed_len || elements.iter().all(Json::is_object);
            let needed = if let Some(PartStep::Index(index)) = path.first() { index + 1 } else { 0 };
            let kept = elements.iter().take(if is_list { needed } else { fixed_len }).enumerate();
            kept.map(|(n, element)| part(&n.to_string(), element)).collect()
        }
        Json::Object(fields) => {
            let kept = fields.iter().filter(|(name, _)| fields.len() <= fixed_len || step.as_deref() == Some(name));
            kept.map(|(name, field)| (name, part(name, field))).collect()
        }
        scalar => scalar.clone(),
    }
}

/// The enum at a part, if there is one, with an example that has none of the value's data.
fn examine<T: Serialize + DeserializeOwned>(
    json: &Json,
    NewPart { path, marks }: &NewPart,
) -> Result<Option<UntaggedEnum>, String> {
    let at = path.iter().fold(String::new(), |at, step| pointer(&at, &step.text()));
    // Each step reads the whole example. A short one serves, unless it has passed to a variant without this field.
    let has_field = |short: &Json| {
        let none = PartMarks::default();
        let followed = untagged::read::<T>(short.clone()).ok().and_then(|value| PartTrail::follow(&value, &none).ok());
        followed.is_some_and(|(_, trail)| trail.examined.contains(&marks[0]))
    };
    let short = [0, FIXED_LEN_MAX].into_iter().map(|fixed_len| shortened(json, path, fixed_len)).find(has_field);
    let Some(example) = untagged::examine::<T>(short.as_ref().unwrap_or(json), &at) else { return Ok(None) };
    let names =
        path.iter().filter_map(|step| if let PartStep::Name(name) = step { Some(name.to_string()) } else { None });
    let found = redact::example::<T>(example, names.collect());
    found.map(|found| Some(UntaggedEnum { marks: Some(*marks), ..found })).map_err(|_| {
        format!(
            "the `untagged` enum at `{}` is read only after a part that rejects all made-up values, so a change of its \
             variants could not be found; give it a tag, or make it a named field without `flatten`",
            path_of(&at)
        )
    })
}

/// Another thread skips a part only once the generation covers its enum.
fn publish(id: TypeId, examined: &PartMarks, found: &[UntaggedEnum]) {
    if !found.is_empty() {
        update(id, |parts| {
            for each in found {
                parts.enums.extend((!each.is_among(&parts.enums)).then(|| each.clone()));
            }
        });
        GENERATION.fetch_add(1, Ordering::Release);
    }
    update(id, |parts| parts.examined.get_or_insert_default().extend(examined));
}

fn update(id: TypeId, change: impl Fn(&mut WrittenParts)) {
    TYPES.rcu(|types| {
        let mut types = types.as_deref().cloned().unwrap_or_default();
        change(Arc::make_mut(types.entry(id).or_default()));
        Some(Arc::new(types))
    });
}

/// A step from a JSON value to one of its parts.
#[derive(Clone)]
pub(super) enum PartStep {
    /// The name of a field or variant.
    Name(Cow<'static, str>),
    /// A key of a map, which is data.
    Key(String),
    Index(usize),
}

impl PartStep {
    /// The step to the value of a map's key. `flatten` passes the names of fields as keys of the type `str`.
    pub fn of_key<K: Serialize + ?Sized>(key: &K, is_flat: bool) -> PartStep {
        let text = match serde_json::to_value(key).unwrap_or_default() {
            Json::String(text) => text,
            other => other.to_string(),
        };
        if is_flat && std::any::type_name::<K>() == "str" { PartStep::Name(text.into()) } else { PartStep::Key(text) }
    }

    fn text(&self) -> Cow<'_, str> {
        match self {
            PartStep::Name(name) => Cow::Borrowed(name),
            PartStep::Key(key) => key.into(),
            PartStep::Index(index) => index.to_string().into(),
        }
    }
}

/// Follows a value's `Serialize`, and collects the paths of the parts that were not examined yet.
pub(super) struct PartTrail<'e> {
    examined: Cow<'e, PartMarks>,
    pub path: Vec<PartStep>,
    new: Vec<NewPart>,
}

struct NewPart {
    path: Vec<PartStep>,
    marks: [u64; 2],
}

impl<'e> PartTrail<'e> {
    /// Returns the value's fingerprint too.
    fn follow<T: Serialize>(value: &T, examined: &'e PartMarks) -> Result<(u64, PartTrail<'e>), String> {
        let trail = RefCell::new(PartTrail { examined: Cow::Borrowed(examined), path: Vec::new(), new: Vec::new() });
        Ok((fingerprint::of(value, SerdeFormat::Json, Some(&trail))?, trail.into_inner()))
    }

    /// Notes the part at the end of the path. Its marks tell it from others by its type, its field, and the way to that.
    pub fn pass(&mut self, typed: u64, field: u64, way: u64) {
        let is_new = |mark: &u64| !self.examined.contains(mark);
        // Each way that is examined takes one of these marks.
        let turn = (0..WAYS_MAX).rev().map(|n| field ^ n).take_while(is_new).last();
        if is_new(&typed) || turn.is_some() && is_new(&way) && self.examined.len() < MARKS_MAX {
            self.examined.to_mut().extend([typed, way].into_iter().chain(turn));
            self.new.push(NewPart { path: self.path.clone(), marks: [field, way] });
        }
    }
}
