//! Joins texts in Prometheus's format, which come from the writer, from a reader, and from an earlier reading.

/// Each metric once, from the first text that has samples of it.
pub fn merged<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let mut metrics: Vec<(&str, &str)> = Vec::new();
    for block in texts.into_iter().flat_map(|text| text.split("# HELP ")) {
        let name = block.split(' ').next().unwrap_or_default();
        let has_samples = block.lines().skip(1).any(|line| !line.starts_with('#'));
        match metrics.iter_mut().find(|(known, _)| *known == name) {
            Some(known) if has_samples && !known.1.contains("\nquorate_") => known.1 = block,
            None if !name.is_empty() => metrics.push((name, block)),
            _ => (),
        }
    }
    metrics.into_iter().flat_map(|(_, block)| ["# HELP ", block]).collect()
}

/// Each sample's name, with its labels but without the prefix `quorate_`, and its value.
pub fn samples(text: &str) -> impl Iterator<Item = (&str, f64)> {
    let pairs = text.lines().filter_map(|line| line.strip_prefix("quorate_")?.split_once(' '));
    pairs.filter_map(|(name, value)| Some((name, value.parse().ok()?)))
}

/// The metrics of a volume that cannot be opened: nothing writes it, and no slot is in use.
pub fn of_unreadable_volume() -> String {
    let head = |name, help| format!("# HELP quorate_{name} {help}\n# TYPE quorate_{name} gauge\n");
    let mut text = head("writer", "1 if a process has the volume open for writing") + "quorate_writer 0\n";
    text += &(head("slots_whole", "Number of complete copies") + "quorate_slots_whole 0\n");
    text += &head("slot_up", "1 if the slot is in use");
    text.extend((0..6).map(|slot| format!("quorate_slot_up{{slot=\"{slot}\"}} 0\n")));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_comes_from_the_first_text_with_samples() {
        let now =
            "# HELP quorate_a x\n# TYPE quorate_a gauge\nquorate_a 1\n# HELP quorate_b y\n# TYPE quorate_b counter\n";
        let b = "# HELP quorate_b y\n# TYPE quorate_b counter\nquorate_b 7\n";
        let c = "# HELP quorate_c z\nquorate_c_bucket{le=\"1\"} 3\nquorate_c_sum 2\n";
        let earlier = format!("# HELP quorate_a x\nquorate_a 0\n{b}{c}");
        assert_eq!(merged([now, ""]), now);
        assert_eq!(merged([now, &earlier]), format!("{now}quorate_b 7\n{c}"));
    }
}
