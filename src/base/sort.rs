//! Sorts short lists, such as the six slots.

/// A stable insertion sort, so its time grows with the square of the length. The standard library's sorts add about 8 KB to a
/// program for each place that calls them.
pub(crate) fn sort_few_by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    for end in 1..items.len() {
        let mut at = end;
        while at > 0 && key(&items[at]) < key(&items[at - 1]) {
            items.swap(at, at - 1);
            at -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn it_sorts_as_the_standard_library_does(mut items in proptest::collection::vec((0..4_u8, 0..99_u8), 0..12)) {
            let mut expected = items.clone();
            expected.sort_by_key(|item| item.0);
            sort_few_by_key(&mut items, |item| item.0);
            assert_eq!(items, expected);
        }
    }
}
