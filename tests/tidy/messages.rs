//! Rewording a message must not change what the code does.

use super::sources;

/// Files that read the messages of other programs, which give nothing else.
const OF_OTHER_PROGRAMS: [&str; 9] = [
    "bin/quorate/cluster/driver.rs",
    "bin/quorate/cluster/driver/probe.rs",
    "bin/quorate/cluster/login/server_logins.rs",
    "bin/quorate/cluster/rehearsal/mysql.rs",
    "bin/quorate/cluster/server/server_log.rs",
    "bin/quorate/commands/tables/text/json.rs",
    "bin/quorate/main.rs",
    "bucket/cloud/failure.rs",
    "bucket/ssh.rs",
];

/// Whether a line searches a message, or compares one with a text.
fn decides_by_text(line: &str) -> bool {
    let messages =
        ["why", "message", "messages", "cause", "trouble", "problem", "ended", "call", "what", "to_string()"];
    let searches = ["starts_with(", "ends_with(", "contains(", "strip_prefix(", "strip_suffix(", "split_once("];
    let is_text = |rest: &str| {
        let is_constant = rest.bytes().take(3).filter(u8::is_ascii_uppercase).count() == 3;
        rest.starts_with('"') || is_constant || rest.split(' ').next().is_some_and(|it| it.contains(".to_string()"))
    };
    messages.iter().flat_map(|name| line.split(name).skip(1)).any(|rest| {
        let searched = searches.iter().find_map(|search| rest.strip_prefix('.')?.strip_prefix(search));
        searched.or_else(|| rest.strip_prefix(" == ")).or_else(|| rest.strip_prefix(" != ")).is_some_and(is_text)
    })
}

#[test]
fn no_file_decides_by_the_text_of_a_message() {
    // These test the product, and check its messages.
    let tests = ["sim/", "explore/", "fuzzing/", "bin/quorate/dev/"];
    let all = sources("").into_iter().chain(sources("bin"));
    let found: Vec<String> = all
        .filter(|source| source.code.lines().any(decides_by_text))
        .map(|source| source.name)
        .filter(|name| !OF_OTHER_PROGRAMS.contains(&&**name) && !tests.iter().any(|folder| name.starts_with(folder)))
        .collect();
    assert!(found.is_empty(), "{found:?}");
}
