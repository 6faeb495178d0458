//! The command line of a benchmark.

/// The number in `--NAME=NUMBER`, or `default`.
pub fn number(name: &str, default: u64) -> u64 {
    let prefix = format!("--{name}=");
    std::env::args().find_map(|word| Some(word.strip_prefix(&prefix)?.parse().unwrap())).unwrap_or(default)
}

/// The arguments that are no flags.
pub fn words() -> Vec<String> {
    std::env::args().skip(1).filter(|word| !word.starts_with("--")).collect()
}
