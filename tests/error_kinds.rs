//! The kinds of errors keep their promises, and the messages have no inner words.

use crate::common::{self, PATIENCE};
use crate::tidy::{files, root, without_tests};
use quorate::{
    AskError, CloseError, CommitId, ErrorKind, HandOverError, HistoryError, Lsn, NotHere, OpenError, Options, PageId,
    ReadError, RemoteError, SlotFault, Store, StoreError, Table, Volume, WriteError,
};
use std::error::Error;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::time::Duration;

const NOTES: Table<u64, &str> = Table::new("notes");
const INNER_WORDS: [&str; 6] = ["MTR", "VDL", "VCL", "CPL", "SCL", "LAL"];

fn put(store: &Store, key: u64, value: &str) -> Result<(), StoreError> {
    store.insert(NOTES, key, value)?.wait()
}

fn has(store: &Store, key: u64) -> bool {
    store.read().unwrap().table(NOTES).unwrap().contains(key).unwrap()
}

/// The kind of the error, which stays the same in each wrapping. Its message is for people.
#[track_caller]
fn kind<T>(result: Result<T, impl Into<StoreError>>) -> ErrorKind {
    let Err(error) = result.map_err(Into::into) else { panic!("there is no error") };
    let kind = error.kind();
    let message = error.to_string();
    assert!(!INNER_WORDS.iter().chain(&["0ns", "µs"]).any(|word| message.contains(word)), "{message}");
    let wrapped = io::Error::from(error);
    assert_eq!((wrapped.kind(), ErrorKind::of(&wrapped)), (kind.into(), kind), "{message}");
    assert_eq!(StoreError::Other(wrapped.into()).kind(), kind, "{message}");
    kind
}

#[test]
fn a_conflict_and_wrong_calls_write_nothing() {
    let dir = common::dir();
    assert_eq!(kind(Store::open(dir.path(), &Options::default())), ErrorKind::NotFound);
    assert_eq!(kind(Store::create(dir.path(), &Options::default().page_size(5))), ErrorKind::Invalid);
    let store = Store::create(dir.path(), &Options::default()).unwrap();
    assert_eq!(kind(store.read().unwrap().table(NOTES)), ErrorKind::NotFound);
    put(&store, 1, "one").unwrap();
    assert_eq!(kind(store.insert(Table::<u64, u64>::new("notes"), 2, 2)), ErrorKind::Invalid);

    let begun = || {
        let txn = store.write().unwrap();
        assert!(txn.table(NOTES).unwrap().get(1).unwrap().is_some());
        txn.table(NOTES).unwrap().insert(2, "two").unwrap();
        txn
    };
    let txn = begun();
    put(&store, 1, "another").unwrap();
    assert_eq!(kind(txn.commit()), ErrorKind::Conflict);

    store.volume().snapshot("then").unwrap();
    let txn = begun();
    store.volume().backtrack("then").unwrap();
    assert_eq!(kind(txn.commit()), ErrorKind::Conflict);
    assert!(!has(&store, 2));

    let mut file = store.file("log").unwrap();
    store.clone().close().unwrap();
    assert_eq!(kind(put(&store, 2, "two")), ErrorKind::Reopen);
    assert_eq!(ErrorKind::of(&file.write_all(b"late").unwrap_err()), ErrorKind::Reopen);
}

#[test]
fn a_second_process_is_not_the_writer_and_gets_the_kinds_of_refusals() {
    let dir = common::dir();
    let options = Options::default();
    let store = Store::create(dir.path(), &options).unwrap();
    assert_eq!(kind(Store::open(dir.path(), &options)), ErrorKind::NotWriter);
    let member = Store::join(dir.path(), &options).unwrap();
    assert_eq!(kind(member.writer()), ErrorKind::NotWriter);
    assert_eq!(kind(member.read_at_least(Lsn(1 << 40), Duration::ZERO)), ErrorKind::Retry);

    let writer = Volume::open_read_only(dir.path(), &options).unwrap().running_writer().unwrap();
    writer.snapshot("then").unwrap();
    assert_eq!(writer.snapshot("then").unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(writer.delete_snapshot("never").unwrap_err().kind(), ErrorKind::NotFound);
    assert_eq!(writer.hand_over(None, PATIENCE).unwrap_err().kind(), ErrorKind::Unavailable);
    store.close().unwrap();
    assert_eq!(kind(member.writer()), ErrorKind::NotWriter);
}

#[test]
fn a_fenced_writer_is_in_doubt_only_of_what_it_has_appended() {
    let dir = common::dir();
    let old = Store::create(dir.path(), &Options::default()).unwrap();
    put(&old, 0, "before").unwrap();
    let new = Store::over(Volume::take_over(dir.path(), &Options::default()).unwrap()).unwrap();
    // The old writer may have noticed its successor already.
    match old.insert(NOTES, 1, "in doubt") {
        Ok(commit) => assert_eq!(kind(commit.wait()), ErrorKind::OutcomeUnknown),
        refused => assert_eq!(kind(refused), ErrorKind::NotWriter),
    }
    assert_eq!(kind(put(&old, 2, "refused")), ErrorKind::NotWriter);
    assert_eq!(kind(old.volume().snapshot("refused")), ErrorKind::NotWriter);
    assert!(!has(&new, 2));
    new.close().unwrap();
}

#[test]
fn a_writer_without_four_copies_is_not_full_and_must_be_opened_again() {
    let dir = common::dir();
    Store::create(dir.path(), &Options::default()).unwrap().close().unwrap();
    let store = Store::open(dir.path(), &Options::default().stall_max(Duration::from_secs(1))).unwrap();
    for az in ["az-1", "az-2"] {
        let place = dir.path().join(az);
        std::fs::rename(&place, place.with_extension("away")).and_then(|()| std::fs::write(&place, "")).unwrap();
    }
    // Open files take writes until the writer sees that their directories are gone.
    let begun = std::time::Instant::now();
    let value = "long".repeat(1 << 14);
    let insert_and_wait = |key| match store.insert(NOTES, key, &*value) {
        Ok(commit) => commit.wait().err().map(|error| (error, ErrorKind::OutcomeUnknown)),
        Err(refusal) => Some((refusal, ErrorKind::Reopen)),
    };
    let failure = (0..).take_while(|_| begun.elapsed() < PATIENCE).find_map(insert_and_wait);
    let (error, want): (StoreError, _) = failure.unwrap();
    assert!(error.to_string().contains(" for 1 s"), "{error}");
    assert_eq!(kind(Err::<(), _>(error)), want);
    if want == ErrorKind::OutcomeUnknown {
        assert_eq!(kind(put(&store, 0, "refused")), ErrorKind::Reopen);
    }
}

#[test]
fn an_open_without_its_disks_tells_no_damage() {
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    Store::create(azs.clone(), &Options::default()).unwrap().close().unwrap();
    azs[1..].iter().for_each(|az| std::fs::remove_dir_all(az).unwrap());
    assert_eq!(kind(Store::open(azs, &Options::default())), ErrorKind::Unavailable);
}

#[test]
fn a_full_store_refuses_the_whole_commit() {
    let dir = common::dir();
    let options = Options::default().max_bytes(128 << 20);
    let mut stores = vec![Store::create(dir.path(), &options).unwrap()];
    // Each take-over begins another extent of 64 MiB, and a snapshot keeps it.
    for key in 0..8 {
        let store = stores.last().unwrap();
        if let full @ Err(_) = put(store, key, "note") {
            assert_eq!(kind(full), ErrorKind::Full);
            assert!(has(store, 0) && !has(store, key));
            return;
        }
        store.volume().snapshot(&key.to_string()).unwrap();
        stores.push(Store::over(Volume::take_over(dir.path(), &options).unwrap()).unwrap());
    }
    panic!("the store is not full");
}

#[test]
fn six_bad_copies_are_damage() {
    const TEXT: &str = "a text that is easy to find";
    let dir = common::dir();
    let azs = common::make_azs(dir.path());
    let store = Store::create(azs.clone(), &Options::default()).unwrap();
    put(&store, 1, TEXT).unwrap();
    store.close().unwrap();
    for slot in 0..6 {
        let path = common::slot(dir.path(), slot).join("seg-00000000");
        let file = std::fs::File::options().write(true).open(&path).unwrap();
        for (offset, bytes) in common::data(&path).1 {
            for (at, _) in bytes.windows(TEXT.len()).enumerate().filter(|(_, found)| *found == TEXT.as_bytes()) {
                file.write_all_at(b"rot", offset + at as u64).unwrap();
            }
        }
    }
    let read = || Store::open(azs.clone(), &Options::default())?.read()?.table(NOTES)?.contains(1);
    assert_eq!(kind(read()), ErrorKind::Damaged);
}

#[cfg(feature = "encrypt")]
#[test]
fn a_wrong_key_is_invalid() {
    let dir = common::dir();
    let with = |byte: u8| Options::default().keys(quorate::Keys::secret(quorate::Secret::new(&[byte; 32])));
    Store::create(dir.path(), &with(1)).unwrap().close().unwrap();
    assert_eq!(kind(Store::open(dir.path(), &with(2))), ErrorKind::Invalid);
    assert_eq!(kind(Store::open(dir.path(), &Options::default())), ErrorKind::Invalid);
}

#[test]
fn a_doubt_survives_each_wrapping_and_the_control_socket() {
    let unknown = || WriteError::Unknown { unknown: CommitId { lsn: Lsn(8), epoch: 1 }, why: "a reason".into() };
    let away = || RemoteError::Unavailable { bucket: "b".into(), call: "find room for x".into(), why: "full".into() };
    assert_eq!(away().kind(), ErrorKind::Unavailable, "the wording decides nothing");
    assert_eq!(kind(Err::<(), _>(WriteError::NotShipped(away()))), ErrorKind::OutcomeUnknown);
    for why in [unknown().into(), HistoryError::Write(unknown()).into(), HandOverError::Late.into()] {
        assert_eq!(AskError::Refused { pid: 1, why }.kind(), ErrorKind::OutcomeUnknown);
    }
    let doubts: [Box<dyn Error + Send + Sync>; 5] = [
        unknown().into(),
        HistoryError::Write(unknown()).into(),
        HistoryError::Late("a reason".into()).into(),
        HandOverError::Late.into(),
        CloseError::NotDurable("a reason".into()).into(),
    ];
    for doubt in doubts {
        assert_eq!(kind(Err::<(), _>(StoreError::Other(io::Error::other(doubt).into()))), ErrorKind::OutcomeUnknown);
    }
    assert_eq!(AskError::Io { pid: 1, source: io::ErrorKind::TimedOut.into() }.kind(), ErrorKind::OutcomeUnknown);
}

#[test]
fn errors_of_the_system_go_by_their_numbers() {
    let table = [
        (libc::ENOSPC, ErrorKind::Full),
        (libc::EDQUOT, ErrorKind::Full),
        (libc::ENAMETOOLONG, ErrorKind::Invalid),
        (libc::EACCES, ErrorKind::Unavailable),
        (libc::EAGAIN, ErrorKind::Unavailable),
        (libc::EIO, ErrorKind::Unavailable),
    ];
    for (number, want) in table {
        let source = || io::Error::from_raw_os_error(number);
        assert_eq!(kind(Err::<(), _>(OpenError::Io { path: "a".into(), source: source() })), want, "{number}");
        assert_eq!(kind(Err::<(), _>(StoreError::Other(source().into()))), want, "{number}");
    }
    assert_eq!(kind(Err::<(), _>(StoreError::Other("my own".into()))), ErrorKind::Other);
    // A program must not take a page that a table lacks for a table that was never written.
    assert_eq!(kind(Err::<(), _>(ReadError::NoSuchPage(PageId(7)))), ErrorKind::Damaged);
}

/// The name and the text of each source file of the library, without tests and tools for them.
fn library() -> Vec<(String, String)> {
    let source = root().join("src");
    let others = [
        "bin/",
        "sim/",
        "explore/",
        "fuzzing/",
        "bugs.rs",
        "loom_",
        "tests.rs",
        "high_addresses",
        "_cost.rs",
        "printable.rs",
    ];
    let read = |path: std::path::PathBuf| {
        let name = path.strip_prefix(&source).unwrap().display().to_string();
        let is_library = name.ends_with(".rs") && !others.iter().any(|other| name.contains(other));
        is_library.then(|| (name, without_tests(&std::fs::read_to_string(&path).unwrap()).to_string()))
    };
    files(&source).into_iter().filter_map(read).collect()
}

#[test]
fn every_public_error_has_a_kind() {
    // These are `pub` in modules that are private, or only for the command.
    let inner =
        ["Lost", "NoDecision", "InvalidHistory", "RecordFault", "HistoryTooLong", "CodingError", "SettingsError"];
    let kinds = ["src/error_kind.rs", "src/error/chain.rs"]
        .map(|file| std::fs::read_to_string(root().join(file)).unwrap())
        .concat();
    let found_by_of: String = kinds.lines().filter(|line| line.contains("return_kind_of!(")).collect();
    let word_at = |text: &str| text.chars().take_while(|c| c.is_alphanumeric()).collect::<String>();
    let mut names = Vec::new();
    for (_, text) in library() {
        let around = text.split("Error for ").zip(text.split("Error for ").skip(1));
        let impls = around.filter(|(before, _)| before.ends_with("impl ") || before.ends_with("error::"));
        names.extend(impls.map(|(_, after)| word_at(after)));
        for after in text.split("thiserror::Error").skip(1) {
            let item = after.lines().find(|line| line.contains("enum ") || line.contains("struct ")).unwrap();
            names.extend(item.strip_prefix("pub enum ").or(item.strip_prefix("pub struct ")).map(word_at));
        }
    }
    names.retain(|name| !inner.contains(&name.as_str()));
    assert!(names.len() >= 20, "{names:?}");
    let all: String = library().into_iter().map(|(_, text)| text).collect();
    for name in names {
        let has_kind = |block: &str| block.split("\n}\n").next().unwrap().contains("fn kind(");
        assert!(all.split(&format!("\nimpl {name} {{\n")).skip(1).any(has_kind), "{name} has no `kind`");
        let is_found = found_by_of.split([' ', ',', ')']).any(|word| word == name);
        assert!(is_found, "`ErrorKind::of` does not know {name}");
    }
}

#[test]
fn errors_can_be_sent_to_other_threads() {
    macro_rules! check {
        ($($error:ty),+) => { $(check::<$error>(<$error>::kind);)+ };
    }
    fn check<E: Error + Send + Sync + 'static>(_kind: fn(&E) -> ErrorKind) {}
    // The other errors are parts of these.
    check!(StoreError, AskError, HandOverError, quorate::ReplaceError, quorate::ColdError);
    #[cfg(feature = "backup")]
    check!(quorate::backup::BackupError, quorate::backup::TokenError);
    #[cfg(feature = "sqlite")]
    check!(quorate::sqlite::SqliteError);
    #[cfg(feature = "mount")]
    check!(quorate::mount::MountError);
    #[cfg(feature = "sim")]
    check!(quorate::sim::Failure);
}

#[test]
fn no_message_has_inner_words_or_a_raw_duration() {
    let raw_durations =
        [".1?}", ".2?}", "_MAX:?}", "since:?}", "} s\"", "} s ", "for {:?}", "than {:?}", "within {0:?}"];
    let mut wrong = Vec::new();
    for (name, text) in library() {
        let is_for_users = |line: &&str| !line.trim_start().starts_with("//") && !line.contains("assert");
        for line in text.lines().filter(is_for_users) {
            let quoted = line.find('"').map_or("", |at| &line[at..]);
            let has_inner_word =
                quoted.split(|c: char| !c.is_ascii_uppercase()).any(|word| INNER_WORDS.contains(&word));
            if has_inner_word || raw_durations.iter().any(|form| quoted.contains(form)) {
                wrong.push(format!("{name}: {}", line.trim()));
            }
        }
    }
    assert!(wrong.is_empty(), "use the field's words, and `readable` for durations: {wrong:#?}");

    let vacant = |since| NotHere::Vacant { since }.to_string();
    assert!(vacant(Duration::ZERO).starts_with("the volume has no writer: "));
    assert!(vacant(Duration::from_nanos(2_500_000_001)).contains(" for 2.5 s: "));
    assert!(SlotFault::TimedOut(Duration::from_millis(250)).to_string().contains(" within 250 ms: "));
}
