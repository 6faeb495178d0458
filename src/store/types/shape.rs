//! The *shape* of a serde type: its fields, variants and number types, without the names of types. This module decides
//! whether values that were written with one shape read as they were meant with another. It is pure.

use serde_json::Value as Json;
use std::collections::{HashSet, VecDeque};

/// The most text that the shapes of one table may take. Beyond it the oldest are forgotten.
const TEXT_MAX: usize = 1 << 20;

pub(crate) const LACKED: &str = "is a variant that the type lacks";

/// The kind of a type that does not tell what it accepts.
pub(crate) const ANY: &str = "any";
/// The kind of an `untagged` enum. Its parts are named by what each variant expects.
pub(crate) const UNTAGGED: &str = "untagged";
/// The kind of `serde_json::Value`, which keeps whatever it reads.
pub(crate) const FREE: &str = "json";

/// The shape of one `Json` or `Postcard` type.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shape {
    /// The first one has the name of the encoding as its kind, and the type as its only part.
    pub nodes: Vec<ShapeNode>,
    pub examples: Vec<ShapeExample>,
    pub untagged: Vec<UntaggedEnum>,
    /// The nodes whose stored values may have parts that no shape shows. This is not stored.
    pub opaque: HashSet<usize>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ShapeNode {
    /// A type of serde's data model, such as `u32`, `list` or `struct`.
    pub kind: String,
    pub parts: Vec<ShapePart>,
}

/// A field, variant or element.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ShapePart {
    /// Its name and its aliases, in no particular order. An element has none.
    pub names: Vec<String>,
    /// The index of its type in [`Shape::nodes`].
    pub node: usize,
    /// Whether it is known that JSON must not omit it. This is not stored.
    pub is_required: bool,
}

/// A made-up JSON value that shows the fields of a type which does not list them, as with `flatten` or `tag`.
#[derive(Clone, Debug)]
pub(crate) struct ShapeExample {
    pub json: Json,
    /// The JSON pointers of those fields.
    pub fields: Vec<String>,
}

/// An enum with `untagged` variants, at or inside a part that does not list its fields.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct UntaggedEnum {
    /// An input that reaches it, and the JSON pointer of its place there.
    pub json: Json,
    pub at: String,
    /// Hashes that identify that place: by its field, and also by the way to it. None in a made-up value.
    pub marks: Option<[u64; 2]>,
    /// The expectation of each variant that tries that place.
    pub variants: Vec<String>,
    /// For each of some sample values, the position of the variant that reads it.
    pub takers: Vec<Option<usize>>,
    /// The tagged variants that are tried there too, each after the name of its tag.
    pub tags: Vec<(String, String)>,
}

impl UntaggedEnum {
    /// Whether one of the `known` examples shows the same. A recursive type has no end of ways to a field, so among many
    /// examples only the field counts.
    #[cfg(feature = "serde")]
    pub fn is_among(&self, known: &[UntaggedEnum]) -> bool {
        let mark = |of: &UntaggedEnum| of.marks.map(|marks| marks[usize::from(known.len() < 256)]);
        let is_same_place =
            |other: &UntaggedEnum| self.json == other.json || mark(self).is_some() && mark(self) == mark(other);
        known.iter().any(|other| {
            (&self.variants, &self.takers, &self.tags) == (&other.variants, &other.takers, &other.tags)
                && is_same_place(other)
        })
    }
}

/// Why stored values would not read as they were meant.
#[derive(Clone, Debug)]
pub(crate) struct ShapeChange {
    pub field: String,
    pub change: String,
}

impl ShapeChange {
    pub fn renamed(field: String, new: &str) -> ShapeChange {
        let change = format!(
            "is gone, and `{new}` is new, so it seems to be renamed: give `{new}` a `#[serde(alias)]` with the old name, \
             or else write the table once with only one of these two changes"
        );
        ShapeChange { field, change }
    }
}

/// The shapes with which a table was written, oldest first. Each version has one shape for each serde type in the value.
#[derive(Default)]
pub(crate) struct ShapeVersions(pub Vec<Vec<Shape>>);

type Texts = Vec<String>;
type EnumFields = (Json, String, Option<[u64; 2]>, Texts, Vec<Option<usize>>, Vec<(String, String)>);
type ShapeFields = (Vec<(String, Vec<(Texts, usize)>)>, Vec<(Json, Texts)>, Vec<EnumFields>);

impl ShapeVersions {
    /// Parses the result of [`text`](Self::text).
    pub fn parse(text: &str) -> Option<ShapeVersions> {
        let shape = |(nodes, examples, untagged): ShapeFields| {
            let part = |(names, node)| ShapePart { names, node, is_required: false };
            let node = |(kind, parts): (_, Vec<_>)| ShapeNode { kind, parts: parts.into_iter().map(part).collect() };
            let nodes: Vec<_> = nodes.into_iter().map(node).collect();
            let examples = examples.into_iter().map(|(json, fields)| ShapeExample { json, fields }).collect();
            let to_enum =
                |(json, at, marks, variants, takers, tags)| UntaggedEnum { json, at, marks, variants, takers, tags };
            let untagged = untagged.into_iter().map(to_enum).collect();
            let is_closed = nodes.iter().flat_map(|node| &node.parts).all(|part| part.node < nodes.len());
            (is_closed && !nodes.is_empty()).then_some(Shape { nodes, examples, untagged, opaque: HashSet::new() })
        };
        let version = |line| serde_json::from_str::<Vec<ShapeFields>>(line).ok()?.into_iter().map(shape).collect();
        text.lines().map(version).collect::<Option<_>>().map(ShapeVersions)
    }

    /// One line of JSON for each version.
    pub fn text(&self) -> String {
        let fields = |shape: &Shape| {
            let parts =
                |node: &ShapeNode| Vec::from_iter(node.parts.iter().map(|part| (part.names.clone(), part.node)));
            let nodes = Vec::from_iter(shape.nodes.iter().map(|node| (&node.kind, parts(node))));
            let examples = Vec::from_iter(shape.examples.iter().map(|example| (&example.json, &example.fields)));
            let untagged = shape.untagged.iter().map(|e| (&e.json, &e.at, &e.marks, &e.variants, &e.takers, &e.tags));
            serde_json::json!([nodes, examples, Vec::from_iter(untagged)])
        };
        let mut text = String::new();
        for version in self.0.iter().rev() {
            let line = format!("{}\n", Json::from_iter(version.iter().map(fields)));
            if !text.is_empty() && text.len() + line.len() > TEXT_MAX {
                break;
            }
            text.insert_str(0, &line);
        }
        text
    }

    /// Adds the newest version, or else its `untagged` enums to the same known one. Returns whether anything was added.
    pub fn add(&mut self, version: Vec<Shape>) -> bool {
        let Some(same) = self.0.iter_mut().find(|known| Shape::are_same(known, &version)) else {
            self.0.push(version);
            return true;
        };
        let mut has_grown = false;
        for (known, mut new) in same.iter_mut().zip(version) {
            new.untagged.retain(|each| !known.untagged.contains(each));
            has_grown |= !new.untagged.is_empty();
            known.untagged.extend(new.untagged);
        }
        has_grown
    }

    /// Fails unless the values of all versions can be read with the shapes `new`.
    /// Marks the nodes as opaque that read values of a type which did not list its parts.
    pub fn check(&self, new: &mut [Shape]) -> Result<(), ShapeChange> {
        for (age, version) in self.0.iter().rev().enumerate() {
            for (old, new) in version.iter().zip(&mut *new) {
                // A field that has left and another that has come in separate versions are no rename.
                let pairs = ShapePair { old, new, finds_renames: age == 0 }.check(0, 0)?;
                let is_opaque = |(from, to): &(usize, usize)| {
                    matches!(&*old.nodes[*from].kind, ANY | UNTAGGED) && new.nodes[*to].kind != FREE
                };
                new.opaque.extend(pairs.into_iter().filter(is_opaque).map(|(_, to)| to));
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
struct ShapePair<'s> {
    old: &'s Shape,
    new: &'s Shape,
    finds_renames: bool,
}

/// An old node, the new node that must read its values, and the path to them.
type NodePair = (usize, usize, String);

impl ShapePair<'_> {
    /// Returns all pairs of nodes that were compared.
    fn check(self, old: usize, new: usize) -> Result<HashSet<(usize, usize)>, ShapeChange> {
        let mut seen = HashSet::new();
        let mut pending = VecDeque::from([(old, new, "value".to_string())]);
        while let Some(pair) = pending.pop_front() {
            if seen.insert((pair.0, pair.1)) {
                pending.extend(self.compare(pair)?);
            }
        }
        Ok(seen)
    }

    /// Compares two nodes, and returns the pairs of their parts.
    fn compare(self, (old_index, new_index, field): NodePair) -> Result<Vec<NodePair>, ShapeChange> {
        let (old, new) = (&self.old.nodes[old_index], &self.new.nodes[new_index]);
        let is_json = self.old.nodes[0].kind == "Json";
        let is_bytes = |shape: &Shape, node: &ShapeNode| {
            node.kind == "bytes" || node.kind == "list" && node.parts.iter().all(|p| shape.nodes[p.node].kind == "u8")
        };
        match (old.kind.as_str(), new.kind.as_str()) {
            // The parts are the variants of an enum with a `tag`.
            (ANY, ANY) if !new.parts.is_empty() => self.by_name(old, new, &field),
            (UNTAGGED, UNTAGGED) => untagged_by_position(old, new, &field),
            (ANY | UNTAGGED | FREE, _) | (_, ANY | UNTAGGED | FREE) => Ok(Vec::new()),
            ("struct", "struct") | ("enum", "enum") if is_json => self.by_name(old, new, &field),
            ("struct" | "tuple", "struct" | "tuple") if !is_json => by_position(old, new, &field),
            // The other way would drop repeated elements.
            ("set", "list") => by_position(old, new, &field),
            (from, to) if from == to => by_position(old, new, &field),
            (_, "option") if is_json => {
                Ok(new.parts.iter().map(|some| (old_index, some.node, field.clone())).collect())
            }
            (from, to) if converts(from, to, is_json) => Ok(Vec::new()),
            _ if is_bytes(self.old, old) && is_bytes(self.new, new) => Ok(Vec::new()),
            (from, to) => Err(ShapeChange { field, change: format!("was stored as `{from}`, and is now `{to}`") }),
        }
    }

    /// Pairs the fields or variants of JSON.
    fn by_name(self, old: &ShapeNode, new: &ShapeNode, field: &str) -> Result<Vec<NodePair>, ShapeChange> {
        let added: Vec<_> = new.parts.iter().filter(|part| old.part_named_like(part).is_none()).collect();
        let mut pairs = Vec::new();
        for (n, part) in old.parts.iter().enumerate() {
            let field = old.path_of(n, field);
            let Some((_, same)) = new.part_named_like(part) else {
                if old.kind != "struct" {
                    return Err(ShapeChange { field, change: LACKED.into() });
                }
                let (plain, from) = (ShapePair { finds_renames: false, ..self }, self.old.without_option(part.node));
                let could_read = |other: &&&ShapePart| {
                    let to = self.new.without_option(other.node);
                    // A field may also move into a new struct, or out of a former one.
                    let has = |node: &ShapeNode, field| node.kind == "struct" && node.part_named_like(field).is_some();
                    plain.check(from, to).is_ok() || has(&self.new.nodes[to], part) || has(&self.old.nodes[from], other)
                };
                match added.iter().filter(|_| self.finds_renames).find(could_read) {
                    Some(other) => return Err(ShapeChange::renamed(field, &other.names.join("|"))),
                    None => continue,
                }
            };
            if let Some(name) = part.names.iter().find(|name| !same.names.contains(name)) {
                return Err(ShapeChange {
                    field,
                    change: format!("may be stored as `{name}`, so it needs that alias"),
                });
            }
            pairs.push((part.node, same.node, field));
        }
        match added.iter().find(|part| part.is_required) {
            None => Ok(pairs),
            Some(part) => Err(ShapeChange {
                field: format!("{field}.{}", part.names.join("|")),
                change: "is missing in stored values, so it needs `Option` or `#[serde(default)]`".into(),
            }),
        }
    }
}

/// The parts of an `untagged` enum whose variants expect these things. A value reads as the first variant that accepts it.
/// Of those that expect the same, the last gets the plain name, because any earlier one may take its values.
#[cfg(feature = "serde")]
pub(crate) fn untagged_parts(expected: &[String], node: usize) -> Vec<ShapePart> {
    let part = |(n, own): (usize, &String)| {
        let later = expected[n + 1..].iter().filter(|other| *other == own).count();
        ShapePart { names: vec![format!("{own}{}", "'".repeat(later))], node, is_required: false }
    };
    expected.iter().enumerate().map(part).collect()
}

/// Compares two `untagged` enums by what their variants expect.
#[cfg(feature = "serde")]
pub(crate) fn check_untagged(old: &[String], new: &[String], field: &str) -> Result<(), ShapeChange> {
    let [old, new] = [old, new].map(|expected| ShapeNode { kind: UNTAGGED.into(), parts: untagged_parts(expected, 0) });
    untagged_by_position(&old, &new, field).map(drop)
}

fn untagged_by_position(old: &ShapeNode, new: &ShapeNode, field: &str) -> Result<Vec<NodePair>, ShapeChange> {
    by_position(old, new, field).map_err(|ShapeChange { field, change }| ShapeChange {
        field,
        change: format!("{change}: an `untagged` enum may only gain variants at its end, and of other types"),
    })
}

/// Pairs parts that are identified by their order. They may be renamed, but a name must not move.
fn by_position(old: &ShapeNode, new: &ShapeNode, field: &str) -> Result<Vec<NodePair>, ShapeChange> {
    let changed = |field, change: &str| Err(ShapeChange { field, change: change.into() });
    let is_longer = new.parts.len() > old.parts.len() && !matches!(&*old.kind, "enum" | UNTAGGED);
    if is_longer || new.parts.len() < old.parts.len() {
        let (long, short) = if is_longer { (new, old) } else { (old, new) };
        let is_odd = |part: &ShapePart| !part.names.is_empty() && short.part_named_like(part).is_none();
        let odd = long.parts.iter().rposition(is_odd).unwrap_or(short.parts.len());
        return changed(long.path_of(odd, field), if is_longer { "was added" } else { "was removed" });
    }
    let mut pairs = Vec::new();
    for (n, (part, same)) in old.parts.iter().zip(&new.parts).enumerate() {
        if new.part_named_like(part).is_some_and(|(at, _)| at != n) {
            return changed(old.path_of(n, field), "has moved, but is stored by its position");
        }
        pairs.push((part.node, same.node, old.path_of(n, field)));
    }
    Ok(pairs)
}

/// Whether a stored number or character of the kind `from` is either read exactly as the kind `to`, or fails to be read.
fn converts(from: &str, to: &str, is_json: bool) -> bool {
    let number = |kind: &str| Some((kind.chars().next()?, kind.get(1..)?.parse::<u32>().ok()?));
    match number(from).zip(number(to)) {
        None => (from, to) == ("char", "str"),
        // Postcard stores wider integers as varints, with a different code for signed ones.
        Some(((from, bits), (to, wider))) if !is_json => from == to && from != 'f' && 8 < bits && bits < wider,
        Some(((_, bits), ('f', wider))) => bits < wider,
        Some(((from, _), _)) => from != 'f',
    }
}

impl Shape {
    /// Whether two versions are equal. The values of examples do not count, because a default may be the present time.
    pub fn are_same(a: &[Shape], b: &[Shape]) -> bool {
        let is_same = |(a, b): (&Shape, &Shape)| {
            a.nodes == b.nodes && a.examples.iter().map(|e| &e.fields).eq(b.examples.iter().map(|e| &e.fields))
        };
        a.len() == b.len() && a.iter().zip(b).all(is_same)
    }

    pub fn without_option(&self, node: usize) -> usize {
        self.nodes[node].parts.first().filter(|_| self.nodes[node].kind == "option").map_or(node, |some| some.node)
    }
}

impl ShapeNode {
    /// The part that shares a name with `other`, and its position.
    fn part_named_like(&self, other: &ShapePart) -> Option<(usize, &ShapePart)> {
        self.parts.iter().enumerate().find(|(_, part)| part.names.iter().any(|name| other.names.contains(name)))
    }

    /// The node of a JSON value's field or variant `name`, or of its element at `position`. A map's values have position 1.
    #[cfg(feature = "serde")]
    pub fn part(&self, name: &str, position: usize) -> Option<usize> {
        let part = match self.kind.as_str() {
            "struct" | "enum" => self.parts.iter().find(|part| part.names.iter().any(|known| known == name)),
            "list" | "set" => self.parts.first(),
            _ => self.parts.get(position),
        };
        part.map(|part| part.node)
    }

    /// The path of the part at position `n`, given this node's.
    pub fn path_of(&self, n: usize, own: &str) -> String {
        match (self.kind.as_str(), n) {
            ("struct", _) => format!("{own}.{}", self.parts[n].names.join("|")),
            ("enum" | ANY | UNTAGGED, _) => format!("{own}::{}", self.parts[n].names.join("|")),
            ("tuple", _) => format!("{own}.{n}"),
            ("map", 0) => format!("{own}.keys()"),
            ("map" | "list" | "set", _) => format!("{own}[]"),
            _ => own.into(),
        }
    }
}
