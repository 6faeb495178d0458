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
use std::collections::VecDeque;

/// The most parts that are examined below one buffered part. The shallowest come first.
const PARTS_MAX: usize = 1024;
/// The most fields, variants or elements of one part that are examined.
const WIDTH_MAX: usize = 256;

/// The enums inside the part `field`. `read` passes an input to that part's type.
pub(super) fn find(field: &str, read: impl FnMut(Json)) -> Vec<ProbedEnum> {
    let (mut prober, mut found) = (Prober(read), Vec::<ProbedEnum>::new());
    let mut pending = VecDeque::from([(Json::Null, String::new(), SeenErrors::default(), Vec::new())]);
    for _ in 0..PARTS_MAX {
        let Some((probe, at, outer, mut above)) = pending.pop_front() else { break };
        let seen = prober.read(&probe, &at, REJECTED.into());
        // The enums around this part have failed with it.
        let mut own = seen.enums.clone();
        for (name, _) in &outer.enums {
            own.iter().rposition(|(other, _)| other == name).map(|n| own.remove(n));
        }
        let repeats = above.iter().filter(|expected| **expected == seen.expected).count();
        // Other variants around this part may reject the value too, but each of them has failed for the outer part as well.
        let added = seen.count.saturating_sub(outer.count);
        let mut begin = 0;
        for (n, (name, end)) in own.iter().cloned().enumerate().filter(|_| !at.is_empty() && repeats == 0) {
            let variants_max = added / own.iter().filter(|(other, _)| *other == name).count() + 1;
            let variants = seen.expected[end.saturating_sub(variants_max).max(begin)..end].to_vec();
            let field = format!("{field}{}", at.replace('/', "."));
            found.push(ProbedEnum { field, probe: format!("{probe} {n}"), name, variants });
            begin = end;
        }
        // A recursive type repeats itself. Lists and maps do so without recursion, but seldom three times.
        if above.len() < LEVELS_MAX && repeats < 2 {
            above.push(seen.expected.clone());
            for (value, name) in prober.parts(&probe, &at) {
                pending.push_back((with(&probe, &at, value), pointer(&at, &name), seen.clone(), above.clone()));
            }
        }
    }
    found
}

fn with(probe: &Json, at: &str, value: Json) -> Json {
    let mut probe = probe.clone();
    if let Some(part) = probe.pointer_mut(at) {
        *part = value;
    }
    probe
}

struct Prober<F>(F);

impl<F: FnMut(Json)> Prober<F> {
    fn read(&mut self, probe: &Json, at: &str, value: Json) -> SeenErrors {
        watch(|| (self.0)(with(probe, at, value)))
    }

    /// The values for the part at `at` that lead to one of its own parts, each with that part's name.
    fn parts(&mut self, probe: &Json, at: &str) -> Vec<(Json, String)> {
        // A field that is missed first may be a tag, which lists its variants when it gets an unknown one.
        let (mut names, mut objects) = (vec!["1".to_string()], vec![json!({})]);
        for name in self.read(probe, at, json!({})).missing {
            let variants = self.read(probe, at, json!({ name: "" })).variants;
            objects.extend(variants.iter().map(|variant| json!({ name: variant })));
            names.push(name.into());
        }
        let mut reaches = |value: &Json| !self.read(probe, at, value.clone()).expected.is_empty();
        let mut parts = Vec::new();
        for object in objects {
            let field = |name: String| {
                let mut object = object.clone();
                object[&name] = REJECTED.into();
                (object, name)
            };
            let before = parts.len();
            for (n, (value, name)) in (0..WIDTH_MAX).map(|n| (n, field(format!("{NUMBERED}{n}")))) {
                match reaches(&value) {
                    true => parts.push((value, name)),
                    // Beside `content`, the first field is the tag.
                    false if n == 0 => (),
                    false => break,
                }
            }
            // Only a map, or a struct with `flatten`, takes no numbers.
            let named = names.iter().filter(|name| *name == "1" || parts.len() == before).cloned().map(field);
            parts.extend(Vec::from_iter(named.filter(|(value, _)| reaches(value))));
        }
        // An element of a tuple is reached after values for those before it.
        let mut elements = vec![Json::from(REJECTED)];
        let scalars = [json!(1), json!("1"), json!(true), json!(null), json!([]), json!({})];
        while elements.len() <= WIDTH_MAX && reaches(&elements.clone().into()) {
            parts.push((elements.clone().into(), (elements.len() - 1).to_string()));
            let (rejected, before) = (elements.pop(), elements);
            let longer = |scalar: &Json| [&before[..], &[scalar.clone()], rejected.as_slice()].concat();
            let Some(next) = scalars.iter().map(longer).find(|next| reaches(&next.clone().into())) else { break };
            elements = next;
        }
        parts
    }
}
