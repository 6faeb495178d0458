//! Finds the shape of a type, by asking its `Deserialize` about one part after the other.
//!
//! Each part is reached by a walk of its own. So an enum is complete wherever it is nested, and a part that rejects
//! made-up values, such as a UUID or a URL, hides no other field.

use super::opaque::{OpaqueParts, path_of};
use super::walker::{AskedType, Guess, PathStep, WalkGoal, Walks, watch};
use super::{SerdeFormat, fingerprint, untagged, written};
use crate::store::types::shape::{
    ANY, FREE, Shape, ShapeChange, ShapeExample, ShapeNode, ShapePart, ShapeVersions, UNTAGGED, UntaggedEnum,
    untagged_parts,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use std::any::TypeId;
use std::collections::{HashMap, HashSet, VecDeque};
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The most fields, variants and elements that are examined in one type. Further ones are opaque.
const PARTS_MAX: usize = 8192;
/// The most examples of one type.
const EXAMPLES_MAX: usize = 256;

/// The types that are stored as themselves, by their names in Rust.
const SCALARS: [&str; 14] =
    ["bool", "char", "f32", "f64", "i8", "i16", "i32", "i64", "i128", "u8", "u16", "u32", "u64", "u128"];

/// Reads JSON as some type, and writes it again.
pub(super) type Reread = fn(&Json) -> Option<Json>;

/// A type inside `Json` or `Postcard`.
pub struct SerdeType {
    /// Traces the type. The argument says whether to find its required fields, which takes a value for each of them.
    trace: fn(bool) -> Result<Shape, ShapeChange>,
    reread: Reread,
    /// Whether the value that is read from some JSON may have fields that it does not write.
    may_omit_fields: fn(&Json) -> bool,
    check_untagged: fn(&UntaggedEnum) -> Result<bool, ShapeChange>,
    id: TypeId,
}

impl SerdeType {
    pub(super) fn of<T: Serialize + DeserializeOwned + 'static>(format: SerdeFormat) -> SerdeType {
        let trace: fn(bool) -> _ = match format {
            SerdeFormat::Json => |finds_required| Tracer::<T>::trace(true, finds_required),
            SerdeFormat::Postcard => |_| Tracer::<T>::trace(false, false),
        };
        SerdeType {
            trace,
            reread: reread::<T>,
            may_omit_fields: may_omit_fields::<T>,
            check_untagged: untagged::check::<T>,
            id: TypeId::of::<T>(),
        }
    }

    /// Fails unless `types` read the values of all `versions`. Adds their shapes, and returns whether those are new.
    pub(crate) fn admit(types: &[SerdeType], versions: &mut ShapeVersions) -> Result<bool, ShapeChange> {
        let trace = |finds_required| Result::<Vec<_>, _>::from_iter(types.iter().map(|t| (t.trace)(finds_required)));
        let mut own = trace(false)?;
        let mut shapes = own.clone();
        if versions.0.iter().any(|version| !Shape::are_same(version, &shapes)) {
            shapes = trace(true)?;
            versions.check(&mut shapes)?;
            for (each, old) in types.iter().zip(versions.0.last().into_iter().flatten()) {
                old.examples.iter().try_for_each(|example| each.check(example))?;
            }
        }
        for (n, (each, shape)) in types.iter().zip(&mut own).enumerate() {
            let recorded = versions.0.iter().filter_map(|version| version.get(n)).flat_map(|old| &old.untagged);
            shape.untagged = each.unrecorded(recorded, std::mem::take(&mut shape.untagged))?;
        }
        for (n, (each, shape)) in types.iter().zip(shapes).enumerate() {
            if shape.nodes[0].kind == "Json" && !shape.opaque.is_empty() {
                let examples = versions.0.iter().filter_map(|version| version.get(n)).flat_map(|old| &old.examples);
                OpaqueParts { shape, removed: each.removed(examples), reread: each.reread }.register(each.id);
            }
        }
        Ok(versions.add(own))
    }

    /// Fails if one of the `recorded` enums has changed. Returns those that they lack, of the `traced` and the written ones.
    fn unrecorded<'e>(
        &self,
        recorded: impl Iterator<Item = &'e UntaggedEnum>,
        traced: Vec<UntaggedEnum>,
    ) -> Result<Vec<UntaggedEnum>, ShapeChange> {
        let mut known = Vec::new();
        for old in recorded {
            known.extend((self.check_untagged)(old)?.then(|| old.clone()));
        }
        let len = known.len();
        for found in traced.into_iter().chain(written::enums(self.id)) {
            known.extend((!found.is_among(&known)).then_some(found));
        }
        Ok(known.split_off(len))
    }

    /// Fails if the type ignores a field of the example, and has or may have a new one next to it.
    fn check(&self, ShapeExample { json, fields }: &ShapeExample) -> Result<(), ShapeChange> {
        let Some(now) = (self.reread)(json) else { return Ok(()) };
        for field in fields.iter().filter(|field| is_ignored(self.reread, json, field)) {
            let object = field.rsplit_once('/').map_or("", |(object, _)| object);
            let [old, new] = [json, &now].map(|json| json.pointer(object).and_then(Json::as_object));
            if let Some(added) = old.zip(new).and_then(|(old, new)| new.keys().find(|key| !old.contains_key(*key))) {
                return Err(ShapeChange::renamed(path_of(field), added));
            }
            if (self.may_omit_fields)(json) {
                let change = "is gone, and beside `flatten` or `skip_serializing_if` that cannot be told from a rename: give \
                    a renamed field a `#[serde(alias)]`, or keep a removed one with `#[serde(default, skip_serializing)]`";
                return Err(ShapeChange { field: path_of(field), change: change.into() });
            }
        }
        Ok(())
    }

    /// The names of the examples' fields that the type ignores.
    fn removed<'e>(&self, examples: impl Iterator<Item = &'e ShapeExample>) -> HashSet<String> {
        let fields = examples.flat_map(|e| e.fields.iter().filter(|field| is_ignored(self.reread, &e.json, field)));
        fields.filter_map(|field| Some(field.rsplit_once('/')?.1.replace("~1", "/").replace("~0", "~"))).collect()
    }
}

/// Whether JSON of a `T` may have parts that its shape does not show.
pub(super) fn has_opaque_parts<T: Serialize + DeserializeOwned>() -> bool {
    !Tracer::<T>::trace(true, false).is_ok_and(|shape| shape.opaque.is_empty())
}

/// Reads JSON as a `T`, and writes it again.
fn reread<T: Serialize + DeserializeOwned>(json: &Json) -> Option<Json> {
    catch_unwind(AssertUnwindSafe(|| serde_json::to_value(T::deserialize(json).ok()?).ok())).ok()?
}

/// Serde does not report a field that is skipped inside `flatten`. Postcard refuses both that and any other skipped field.
fn may_omit_fields<T: Serialize + DeserializeOwned>(json: &Json) -> bool {
    T::deserialize(json).is_ok_and(|value| fingerprint::of(&value, SerdeFormat::Postcard, None).is_err())
}

/// Whether a type accepts nonsense in place of the field at the JSON pointer `field`.
fn is_ignored(reread: Reread, json: &Json, field: &str) -> bool {
    let mut json = json.clone();
    let Some(value) = json.pointer_mut(field) else { return false };
    *value = nonsense();
    reread(&json).is_some()
}

/// A value that no field accepts, unless it accepts everything.
pub(super) fn nonsense() -> Json {
    serde_json::json!([[[[[[-0.5]]]]], ""])
}

/// The JSON pointers of the fields of all objects in `json`, whose own pointer is `own`.
fn fields_in(json: &Json, own: &str) -> Vec<String> {
    let fields = json.as_object().into_iter().flatten().map(|(key, value)| (pointer(own, key), value));
    fields.flat_map(|(field, value)| fields_in(value, &field).into_iter().chain([field])).collect()
}

pub(super) fn pointer(object: &str, key: &str) -> String {
    format!("{object}/{}", key.replace('~', "~0").replace('/', "~1"))
}

struct Tracer<T> {
    walks: Walks,
    shape: Shape,
    /// The node of each type that was met. It ends recursion.
    known: HashMap<AskedType, usize>,
    /// The nodes whose parts are not known yet, and a path to each.
    pending: VecDeque<(usize, AskedType, Vec<PathStep>)>,
    parts_left: usize,
    of: PhantomData<T>,
}

impl<T: Serialize + DeserializeOwned> Tracer<T> {
    fn trace(is_json: bool, finds_required: bool) -> Result<Shape, ShapeChange> {
        let (shape, known, pending, of) = Default::default();
        let mut tracer = Tracer::<T> { walks: Walks::new(is_json), shape, known, pending, parts_left: PARTS_MAX, of };
        let root = ShapePart { names: Vec::new(), node: 1, is_required: false };
        tracer
            .shape
            .nodes
            .push(ShapeNode { kind: if is_json { "Json" } else { "Postcard" }.into(), parts: vec![root] });
        let asked = tracer.walks.walk::<T>(&[], WalkGoal::Ask).0.asked;
        tracer.node(asked, Vec::new());
        while let Some((node, asked, path)) = tracer.pending.pop_front() {
            let mut parts = tracer.parts(asked, &path)?;
            // A struct with `flatten` asks for a map whose keys are names.
            let is_flat = |key: &ShapePart| asked.kind == "map" && tracer.shape.nodes[key.node].kind == "identifier";
            if asked.kind == ANY
                && asked.visitor.contains("serde_json::value::")
                && asked.visitor.ends_with("::ValueVisitor")
            {
                tracer.shape.nodes[node].kind = FREE.into();
            } else if asked.kind == ANY || parts.first().is_some_and(is_flat) {
                tracer.shape.nodes[node].kind = ANY.into();
                tracer.shape.opaque.insert(node);
                parts = if is_json { tracer.add_examples(node, asked, &path) } else { Vec::new() };
                if is_json && asked.is_buffered() {
                    let expected = watch(|| tracer.walks.walk::<T>(&path, WalkGoal::Reject).1.is_some()).expected;
                    (tracer.shape.nodes[node].kind, parts) = (UNTAGGED.into(), untagged_parts(&expected, node));
                }
            } else if asked.kind == "struct" && finds_required {
                tracer.find_required(&mut parts, &path);
            }
            tracer.shape.nodes[node].parts = parts;
        }
        Ok(tracer.shape)
    }

    /// The node of the type at the end of `path`.
    fn node(&mut self, asked: Option<AskedType>, path: Vec<PathStep>) -> usize {
        let asked = asked.unwrap_or(AskedType { kind: ANY, visitor: "", names: &[], len: 0 });
        let new = self.shape.nodes.len();
        let is_variant = asked.visitor.is_empty() && asked.len > 0;
        // All enums with `untagged` or `content` have the same visitor, but each needs its own examples.
        let node = if is_variant || asked.is_buffered() { new } else { *self.known.entry(asked).or_insert(new) };
        if node == new {
            self.shape.nodes.push(ShapeNode { kind: asked.kind.into(), parts: Vec::new() });
            self.pending.push_back((node, asked, path));
        }
        node
    }

    fn parts(&mut self, asked: AskedType, path: &[PathStep]) -> Result<Vec<ShapePart>, ShapeChange> {
        let mut parts: Vec<ShapePart> = Vec::new();
        let mut previous = None;
        for n in 0..asked.len {
            let name = asked.names.get(n).copied();
            let path = [path, &[PathStep { position: parts.len(), name: name.unwrap_or_default() }]].concat();
            self.parts_left = self.parts_left.saturating_sub(1);
            let mut found =
                if self.parts_left > 0 { self.walks.walk::<T>(&path, WalkGoal::Ask).0 } else { Default::default() };
            if found.asked.is_none() && self.parts_left > 0 {
                found.asked = self.unreached(asked, n, &path);
            }
            // Postcard's bytes do not describe themselves, so no read could check an opaque part.
            if found.asked.is_none() && !self.walks.is_json && (self.parts_left == 0 || asked.kind == "tuple" && n > 0)
            {
                return Err(self.unchecked(&path));
            }
            let names = Vec::from_iter(name.map(String::from));
            match parts.last_mut().filter(|_| found.identity.is_some() && found.identity == previous) {
                Some(aliased) => aliased.names.extend(names),
                None => parts.push(ShapePart { names, node: self.node(found.asked, path), is_required: false }),
            }
            previous = found.identity;
        }
        Ok(parts)
    }

    /// The type of part `n` of `whole`, if the usual walk along `path` has not reached it. In a tuple, an earlier
    /// element may reject all made-up values.
    fn unreached(&mut self, whole: AskedType, n: usize, path: &[PathStep]) -> Option<AskedType> {
        if whole.kind == "struct" {
            // A visitor that was not derived may take its fields only in order.
            return self.walks.walk::<T>(path, WalkGoal::Value).0.asked;
        }
        if whole.visitor.contains("::ArrayVisitor<") && n > 0 {
            let first = [&path[..path.len() - 1], &[PathStep { position: 0, name: "" }]].concat();
            return self.walks.walk::<T>(&first, WalkGoal::Ask).0.asked;
        }
        // The name of a tuple's visitor ends with the names of its elements.
        let elements = whole.visitor.split_once("::TupleVisitor<")?.1.strip_suffix('>')?.rsplit(", ");
        let kind = |name: &str| {
            SCALARS.into_iter().find(|s| *s == name).or((name == std::any::type_name::<String>()).then_some("str"))
        };
        let kind = elements.map_while(kind).nth(whole.len - 1 - n)?;
        Some(AskedType { kind, visitor: "", names: &[], len: 0 })
    }

    /// Names the part at `path` as errors do.
    fn field(&self, path: &[PathStep]) -> String {
        let (mut node, mut field) = (&self.shape.nodes[1], "value".to_string());
        for step in path {
            let Some(part) = node.parts.get(step.position) else {
                let name = if step.name.is_empty() { step.position.to_string() } else { step.name.into() };
                return format!("{field}.{name}");
            };
            (field, node) = (node.path_of(step.position, &field), &self.shape.nodes[part.node]);
        }
        field
    }

    /// The refusal of a type whose part at `path` cannot be examined.
    fn unchecked(&self, path: &[PathStep]) -> ShapeChange {
        let change = match self.parts_left {
            0 => format!(
                "lies beyond the {PARTS_MAX} fields and variants that `Postcard` can check for changes: use `Json`"
            ),
            _ => "follows an element that validates its contents, so `Postcard` cannot check it for changes: make the \
                  tuple a struct with named fields, which has the same bytes"
                .into(),
        };
        ShapeChange { field: self.field(path), change }
    }

    fn find_required(&mut self, fields: &mut [ShapePart], path: &[PathStep]) {
        let mut given = Vec::new();
        while let Some(name) = self.walks.walk::<T>(path, WalkGoal::Fields(given.clone())).0.missing
            && let Some(field) =
                fields.iter_mut().find(|field| !field.is_required && field.names.iter().any(|n| n == name))
        {
            field.is_required = true;
            given.push(name);
        }
    }

    /// Adds examples of a type that does not list its fields. Returns its variants, if it is an enum with a `tag`.
    fn add_examples(&mut self, node: usize, asked: AskedType, path: &[PathStep]) -> Vec<ShapePart> {
        self.add_examples_of_content(path);
        self.add_example(path);
        let first = self.walks.guesses.get_mut().get(asked.visitor).and_then(|guess| guess.fields.first());
        let (tag, variants) = first.map_or(("", &[][..]), |(tag, guess)| (*tag, guess.variants));
        for variants in variants.chunks(1) {
            let fields = vec![(tag, Guess { variants, ..Guess::default() })];
            self.walks.guesses.get_mut().insert(asked.visitor, Guess { fields, ..Guess::default() });
            self.add_example(path);
        }
        let part = |name: &&str| ShapePart { names: vec![name.to_string()], node, is_required: false };
        variants.iter().filter(|_| asked.kind == ANY).map(part).collect()
    }

    /// Adds an example of each variant, if `path` leads to the `content` of an enum, which follows its `tag`.
    fn add_examples_of_content(&mut self, path: &[PathStep]) -> Option<()> {
        let [above @ .., PathStep { position: 1, .. }] = path else { return None };
        let nodes = &self.shape.nodes;
        let whole = above.iter().try_fold(&nodes[1], |node, step| Some(&nodes[node.parts.get(step.position)?.node]))?;
        let tag = &nodes[whole.parts.first()?.node];
        let variants = if whole.parts.len() == 2 && tag.kind == "enum" { tag.parts.len() } else { 0 };
        let before = self.walks.guesses.get_mut().clone();
        for variant in 0..variants as u64 {
            self.walks.variant = variant;
            self.add_example(path);
            // The visitors of all variants have the same name, so one's guesses would mislead the next.
            self.walks.guesses.get_mut().clone_from(&before);
        }
        self.walks.variant = 0;
        Some(())
    }

    fn add_example(&mut self, path: &[PathStep]) -> Option<()> {
        if self.shape.examples.len() + self.shape.untagged.len() >= EXAMPLES_MAX {
            return None;
        }
        let value = self.walks.walk::<T>(path, WalkGoal::Value).1?;
        let json = catch_unwind(AssertUnwindSafe(|| serde_json::to_value(value).ok())).ok()??;
        // Follow the path through the JSON.
        let (mut node, mut own) = (&self.shape.nodes[1], String::new());
        for step in path {
            let (value, part) = (json.pointer(&own)?, node.parts.get(step.position)?);
            let is_part = |key: &&String| node.kind == "map" || part.names.contains(key);
            own = match value.as_object() {
                _ if node.kind == "option" => own,
                Some(object) => pointer(&own, object.keys().find(is_part)?),
                None => pointer(&own, &step.position.to_string()),
            };
            node = &self.shape.nodes[part.node];
        }
        let mut fields = fields_in(json.pointer(&own)?, &own);
        fields.retain(|field| !is_ignored(reread::<T>, &json, field));
        fields.sort();
        self.shape.untagged.extend(untagged::search::<T>(json.clone(), &own));
        self.shape.examples.extend((!fields.is_empty()).then_some(ShapeExample { json, fields }));
        Some(())
    }
}
