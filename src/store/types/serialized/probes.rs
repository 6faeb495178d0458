//! Finds the `untagged` enums that no example shows: in a variant of another one, or beside a field that rejects all
//! made-up values.
//!
//! A *probe* is an input with only one field on each level, and at its end the value that nothing accepts. Serde reads a
//! field before it misses the others, and accepts a field's number in place of its name.

use super::trace::pointer;
use super::untagged::{LEVELS_MAX, NUMBERED, REJECTED};
use super::walker::{SeenErrors, watch};
use crate::store::types::shape::ProbedEnum;
use serde_json::{Value as Json, json};
use std::collections::{BTreeSet, VecDeque};

/// The most inputs that are read for one buffered part, and for a whole type. The shallowest parts come first.
const READS_OF_PART_MAX: usize = 1 << 13;
pub(super) const READS_MAX: usize = 1 << 14;
/// The most fields or variants of one part that are examined, and the most elements of a tuple.
const FIELDS_MAX: usize = 256;
const ELEMENTS_MAX: usize = 16;

/// The enums at and inside the part `field`. `read` passes an input to that part's type.
pub(super) fn find(field: &str, reads_left: &mut usize, read: impl FnMut(Json)) -> Vec<ProbedEnum> {
    let allowed = READS_OF_PART_MAX.min(*reads_left);
    let (mut prober, mut found) = (Prober { read, reads_left: allowed }, Vec::new());
    let mut pending = VecDeque::from([(Json::Null, String::new(), SeenErrors::default(), Vec::new())]);
    while let Some((probe, at, outer, mut above)) = pending.pop_front() {
        let seen = prober.read(&probe, &at, REJECTED.into());
        // A recursive type repeats itself. Nested lists and maps do so too, so they may repeat once.
        let own = own_enums(&seen, &outer);
        let identity = (seen.expected.clone(), own.last().map(|(name, _)| name.clone()));
        let repeats = above.iter().filter(|outer| **outer == identity).count();
        if seen.expected.is_empty() || repeats > usize::from(own.is_empty()) {
            continue;
        }
        let (parts, tags) = prober.parts(&probe, &at);
        if prober.reads_left == 0 {
            break;
        }
        for (n, (name, variants)) in own.into_iter().enumerate() {
            let (field, tags) = (format!("{field}{}", at.replace('/', ".")), tags.clone());
            found.push(ProbedEnum { field, probe: format!("{probe} {n}"), name, variants, tags });
        }
        above.push(identity);
        for (value, name) in parts.into_iter().filter(|_| above.len() <= LEVELS_MAX) {
            pending.push_back((with(&probe, &at, value), pointer(&at, &name), seen.clone(), above.clone()));
        }
    }
    *reads_left -= allowed - prober.reads_left;
    found
}

/// The enums of a part, each with what its variants expect. `outer` has the errors for the part around it.
fn own_enums(seen: &SeenErrors, outer: &SeenErrors) -> Vec<(String, Vec<String>)> {
    let mut own = seen.enums.clone();
    // The enums around this part have failed with it.
    for (name, _) in &outer.enums {
        own.iter().rposition(|(other, _)| other == name).map(|n| own.remove(n));
    }
    // Their other variants may reject the value too, but each of those has failed for the outer part as well.
    let added = seen.count.saturating_sub(outer.count);
    let mut begin = 0;
    let variants = |(name, end): &(String, usize)| {
        let count_max = added / own.iter().filter(|(other, _)| other == name).count() + 1;
        let begin = end.saturating_sub(count_max).max(std::mem::replace(&mut begin, *end));
        (name.clone(), seen.expected[begin..*end].to_vec())
    };
    own.iter().map(variants).collect()
}

fn with(probe: &Json, at: &str, value: Json) -> Json {
    let mut probe = probe.clone();
    if let Some(part) = probe.pointer_mut(at) {
        *part = value;
    }
    probe
}

struct Prober<F> {
    read: F,
    reads_left: usize,
}

impl<F: FnMut(Json)> Prober<F> {
    fn read(&mut self, probe: &Json, at: &str, value: Json) -> SeenErrors {
        let Some(left) = self.reads_left.checked_sub(1) else { return SeenErrors::default() };
        self.reads_left = left;
        watch(|| (self.read)(with(probe, at, value)))
    }

    /// The values for the part at `at` that lead to one of its own parts, each with that part's name. Also returns the
    /// names of the variants that the part tells apart by a tag.
    fn parts(&mut self, probe: &Json, at: &str) -> (Vec<(Json, String)>, Vec<String>) {
        // An enum lists its variants when it gets an unknown one. A field that is missed first may be its tag.
        let mut tags: BTreeSet<_> = self.read(probe, at, "".into()).variants;
        let (mut names, mut objects) = (vec!["1".to_string()], vec![json!({})]);
        for name in self.read(probe, at, json!({})).missing {
            let variants = self.read(probe, at, json!({ name: "" })).variants;
            objects.extend(variants.iter().map(|variant| json!({ name: variant })));
            names.push(name.into());
            tags.extend(variants);
        }
        let mut count = |value: &Json| self.read(probe, at, value.clone()).expected.len();
        let mut parts = Vec::new();
        for object in objects {
            let field = |name: String| {
                let mut object = object.clone();
                object[&name] = REJECTED.into();
                (object, name)
            };
            // A map may take every number.
            let of_map = count(&field(format!("{NUMBERED}{FIELDS_MAX}")).0);
            let before = parts.len();
            for (n, (value, name)) in (0..FIELDS_MAX).map(|n| (n, field(format!("{NUMBERED}{n}")))) {
                match count(&value) > of_map {
                    true => parts.push((value, name)),
                    // Beside `content`, the first field is the tag.
                    false if n == 0 => (),
                    false => break,
                }
            }
            // Only a map, or a struct with `flatten`, takes no numbers.
            let named = names.iter().filter(|name| *name == "1" || parts.len() == before).cloned().map(field);
            parts.extend(Vec::from_iter(named.filter(|(value, _)| count(value) > 0)));
        }
        // An element of a tuple is reached after values for those before it. A list has the same type at each place.
        let scalars = [json!(1), json!("1"), json!(true), json!(null), json!([]), json!({})];
        let after = |before: &[Json]| Json::from_iter(before.iter().cloned().chain([REJECTED.into()]));
        let of_list = scalars.iter().map(|scalar| count(&after(&vec![scalar.clone(); ELEMENTS_MAX]))).max();
        let mut before = Some(Vec::new()).filter(|before| count(&after(before)) > 0);
        while let Some(elements) = before.filter(|elements| elements.len() < ELEMENTS_MAX) {
            parts.push((after(&elements), elements.len().to_string()));
            let longer = |scalar: &Json| [&elements[..], std::slice::from_ref(scalar)].concat();
            before = scalars.iter().map(longer).find(|longer| Some(count(&after(longer))) > of_list);
        }
        (parts, tags.into_iter().map(String::from).collect())
    }
}
