//! Medians and quantiles of measured values. The programs in `benches` include this file.

/// The median. That of an even number of values is the mean of the two in the middle, and that of none is not a number.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let values = sorted(values);
    let value = |index: usize| values.get(index).copied().unwrap_or(f64::NAN);
    (value(values.len() / 2) + value(values.len().saturating_sub(1) / 2)) / 2.0
}

/// The value that has the share `part` of all values below it. That of no values is not a number.
pub fn quantile(values: impl IntoIterator<Item = f64>, part: f64) -> f64 {
    let values = sorted(values);
    values.get((values.len() as f64 * part) as usize).or(values.last()).copied().unwrap_or(f64::NAN)
}

fn sorted(values: impl IntoIterator<Item = f64>) -> Vec<f64> {
    let mut values = Vec::from_iter(values);
    values.sort_unstable_by(f64::total_cmp);
    values
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_median_of_an_even_number_is_between_the_two_in_the_middle() {
        assert_eq!([super::median([3.0, 1.0, 2.0]), super::median([4.0, 1.0, 2.0, 3.0])], [2.0, 2.5]);
        assert!(super::median([]).is_nan());
    }

    #[test]
    fn a_quantile_is_one_of_the_values() {
        let found = [0.0, 0.5, 0.99, 1.0].map(|part| super::quantile((0..200).rev().map(f64::from), part));
        assert_eq!(found, [0.0, 100.0, 198.0, 199.0]);
        assert!(super::quantile([], 0.5).is_nan());
    }
}
