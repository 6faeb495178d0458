//! The links of the manual, the README and the other pages at the top, and the lists of the manual's pages.
//!
//! A page of the manual is read on a git host, in mdBook and in rustdoc. So it has reference links alone, and defines them
//! as relative paths. `src/manual/rustdoc_links.txt` defines the same labels for rustdoc. After a change to a link or a
//! picture, write that file again:
//!
//! ```text
//! QUORATE_WRITE_LINKS=1 cargo test --test integration manual::
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn manual() -> PathBuf {
    root().join("src/manual")
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// The names of the files with an ending in a directory, in order.
fn names(directory: &Path, ending: &str) -> BTreeSet<String> {
    let all = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    all.filter(|name| name.ends_with(ending)).collect()
}

/// The manual's pages with its index, and without mdBook's table of contents.
fn pages() -> Vec<(String, Markdown)> {
    let names = names(&manual(), ".md").into_iter().filter(|name| name != "SUMMARY.md");
    names.map(|name| (name.clone(), Markdown::parse(&read(&manual().join(name))))).collect()
}

/// The parts of a Markdown file that the checks need.
#[derive(Default)]
struct Markdown {
    /// The text of a first line `# Title`.
    title: Option<String>,
    anchors: Vec<String>,
    /// Labels and their targets.
    definitions: Vec<(String, String)>,
    /// The labels of reference links.
    references: Vec<String>,
    /// The targets of inline links.
    inline: Vec<String>,
    has_block_without_language: bool,
}

impl Markdown {
    fn parse(text: &str) -> Self {
        let title = text.lines().next().and_then(|line| line.strip_prefix("# ")).map(String::from);
        let mut found = Self { title, ..Self::default() };
        let (mut prose, mut in_code) = (String::new(), false);
        for line in text.lines() {
            if let Some(language) = line.trim_start().strip_prefix("```") {
                found.has_block_without_language |= !in_code && language.is_empty();
                in_code = !in_code;
            } else if in_code {
                continue;
            } else if let Some((label, target)) = line.strip_prefix('[').and_then(|rest| rest.split_once("]: ")) {
                found.definitions.push((label.into(), target.trim().into()));
            } else {
                if let Some(heading) =
                    line.strip_prefix('#').and_then(|rest| rest.trim_start_matches('#').strip_prefix(' '))
                {
                    found.add_anchor(heading);
                }
                writeln!(prose, "{line}").unwrap();
            }
        }
        found.add_links(&prose);
        found
    }

    /// Git hosts, mdBook and rustdoc agree on this form.
    fn add_anchor(&mut self, heading: &str) {
        let kept = heading.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        let plain = kept.collect::<String>().to_lowercase().replace(' ', "-");
        let numbered = (1..).map(|n| format!("{plain}-{n}"));
        let anchor = [plain.clone()].into_iter().chain(numbered).find(|anchor| !self.anchors.contains(anchor));
        self.anchors.extend(anchor);
    }

    fn add_links(&mut self, mut prose: &str) {
        while let Some((_, after)) = split_outside_code(prose, '[') {
            let Some((text, after)) = split_outside_code(after, ']') else { return };
            prose = after;
            if let Some((target, after)) = after.strip_prefix('(').and_then(|rest| rest.split_once(')')) {
                self.inline.push(target.into());
                prose = after;
            } else if !after.starts_with('[') {
                // Otherwise the next brackets hold the label.
                self.references.push(text.split_whitespace().collect::<Vec<_>>().join(" "));
            }
        }
    }

    fn targets(&self) -> impl Iterator<Item = &String> {
        self.definitions.iter().map(|(_, target)| target).chain(&self.inline)
    }
}

/// Splits at the first `mark` that is neither escaped nor between backticks.
fn split_outside_code(text: &str, mark: char) -> Option<(&str, &str)> {
    let (mut in_code, mut escaped) = (false, false);
    for (at, c) in text.char_indices() {
        if c == mark && !in_code && !escaped {
            return Some((&text[..at], &text[at + 1..]));
        }
        in_code ^= c == '`' && !escaped;
        escaped = c == '\\' && !in_code && !escaped;
    }
    None
}

fn is_on_the_web(target: &str) -> bool {
    target.starts_with("https://")
}

/// The path of the item of the API that a label names.
fn item(label: &str) -> Option<&str> {
    label.strip_prefix('`')?.strip_suffix('`')
}

/// The faults of a file's labels and targets.
fn broken_links(file: &Path) -> Vec<String> {
    let page = Markdown::parse(&read(file));
    let defined: BTreeSet<String> = page.definitions.iter().map(|(label, _)| label.to_lowercase()).collect();
    let used: BTreeSet<String> = page.references.iter().map(|label| label.to_lowercase()).collect();
    let mut wrong: Vec<String> = used.difference(&defined).map(|label| format!("[{label}] is not defined")).collect();
    wrong.extend(defined.difference(&used).map(|label| format!("[{label}] is not used")));
    for target in page.targets().filter(|target| !is_on_the_web(target)) {
        let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
        let path = if path.is_empty() { file.into() } else { file.with_file_name(path) };
        if !path.exists() {
            wrong.push(format!("{target} does not exist"));
        } else if !anchor.is_empty() && !Markdown::parse(&read(&path)).anchors.iter().any(|known| known == anchor) {
            wrong.push(format!("{target} is no heading"));
        }
    }
    wrong
}

/// A picture as a URL, because rustdoc copies no files.
fn data_url(svg: &str) -> String {
    let mut url = String::from("data:image/svg+xml,");
    for byte in svg.split_whitespace().collect::<Vec<_>>().join(" ").bytes() {
        match byte.is_ascii_alphanumeric() || b"-.,:;=/".contains(&byte) {
            true => url.push(byte.into()),
            false => write!(url, "%{byte:02X}").unwrap(),
        }
    }
    url
}

/// The target in rustdoc of a definition on a page of the manual.
fn for_rustdoc(page: &str, label: &str, target: &str) -> Result<String, &'static str> {
    let (path, anchor) = target.split_at(target.find('#').unwrap_or(target.len()));
    let path = if path.is_empty() { page } else { path };
    match (item(label), path.strip_suffix(".md")) {
        _ if is_on_the_web(target) => Ok(target.into()),
        (Some(item), _) if path.ends_with(".rs") => {
            let source = std::fs::read_to_string(manual().join(path)).unwrap_or_default();
            let mut words = source.split(|c: char| !c.is_alphanumeric() && c != '_');
            let is_there = words.any(|word| Some(word) == item.rsplit("::").next());
            is_there.then(|| format!("crate::{item}")).ok_or("points to a file without that item")
        }
        (Some(_), _) => Err("has backticks, so it must be an item's path and point to its source"),
        (None, Some("overview")) => Ok(format!("crate{anchor}")),
        (None, Some(name)) if name != "README" && !name.contains('/') => Ok(format!("crate::manual::{name}{anchor}")),
        (None, None) if path.starts_with("pictures/") => {
            std::fs::read_to_string(manual().join(path)).map(|svg| data_url(&svg)).map_err(|_| "is no picture")
        }
        (None, _) => Err("is no page, picture or item of the API, so it would be dead in rustdoc and mdBook"),
    }
}

#[track_caller]
fn assert_none(wrong: &[String]) {
    assert!(wrong.is_empty(), "\n{}\n", wrong.join("\n"));
}

#[test]
fn links_lead_to_files_and_headings() {
    let mut wrong = Vec::new();
    for directory in ["", "src/manual/"] {
        for name in names(&root().join(directory), ".md") {
            let faults = broken_links(&root().join(directory).join(&name));
            wrong.extend(faults.iter().map(|fault| format!("{directory}{name}: {fault}")));
        }
    }
    assert_none(&wrong);
}

#[test]
fn rustdoc_has_a_definition_of_each_link() {
    let mut all = BTreeMap::new();
    let mut wrong = Vec::new();
    for (name, page) in pages() {
        let inline = page.inline.iter().filter(|target| !target.starts_with('#') && !is_on_the_web(target));
        wrong.extend(inline.map(|target| format!("{name}: ({target}) must be a reference link")));
        for (label, target) in &page.definitions {
            match for_rustdoc(&name, label, target) {
                Ok(link) => {
                    let first = all.entry(label.to_lowercase()).or_insert((label.clone(), link.clone(), name.clone()));
                    if first.1 != link {
                        wrong.push(format!("{name}: [{label}] has another target in {}", first.2));
                    }
                }
                Err(why) => wrong.push(format!("{name}: [{label}] {why}")),
            }
        }
    }
    let mut text = String::from("<!-- Written by tests/manual.rs from the links of the pages. -->\n\n");
    all.values().for_each(|(label, link, _)| writeln!(text, "[{label}]: {link}").unwrap());
    let file = manual().join("rustdoc_links.txt");
    if std::env::var_os("QUORATE_WRITE_LINKS").is_some() {
        std::fs::write(&file, &text).unwrap();
    }
    assert_none(&wrong);
    assert!(read(&file) == text, "rustdoc_links.txt is out of date: run this test with QUORATE_WRITE_LINKS=1");
}

#[test]
fn each_page_has_a_title_and_is_in_each_list() {
    let summary = read(&manual().join("SUMMARY.md"));
    let index = Markdown::parse(&read(&manual().join("README.md")));
    let modules = read(&manual().join("mod.rs"));
    let mut wrong = Vec::new();
    for (name, page) in pages() {
        let title = page.title.as_deref().unwrap_or_default();
        let module = name.trim_end_matches(".md");
        let is_included = ["README", "overview"].contains(&module) || modules.lines().any(|line| line.trim() == module);
        let checks = [
            (!title.is_empty(), "has no title"),
            (read(&manual().join(&name)).lines().count() > 2, "has only a title"),
            (summary.contains(&format!("[{title}]({name})")), "is not in SUMMARY.md under its title"),
            (name == "README.md" || index.targets().any(|target| *target == name), "is not in the index"),
            (is_included, "is not in mod.rs"),
            (!page.has_block_without_language, "has a block of code without a language, which rustdoc takes for Rust"),
        ];
        wrong.extend(checks.iter().filter(|(holds, _)| !holds).map(|(_, fault)| format!("{name} {fault}")));
    }
    assert_none(&wrong);
}

#[test]
fn broken_links_are_found() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("page.md");
    let text = "# A `b`: c\n\n## Two\n## Two\n[good], [words][Also\ngood], [here](#two-1), `[code]`, \\[escaped], [`Lost`], \
                [there](#three)\n\n```text\n[block]\n```\n\n[good]: page.md#a-b-c\n[also good]: gone.md\n[idle]: page.md\n";
    std::fs::write(&file, text).unwrap();
    let expected = ["[`lost`] is not defined", "[idle] is not used", "gone.md does not exist", "#three is no heading"];
    assert_eq!(broken_links(&file), expected);
}
