//! The command on encrypted volumes.

mod forks;
mod program;

use super::{command, fails, json, ok, ran, text};
use crate::common::{self, Child, PATIENCE, let_time_pass, until};
use quorate::{Keys, Options, PageId, Store, Volume};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Stdio;

#[test]
fn keys_are_set_beside_a_writer_and_operators_need_none() {
    let dir = common::dir();
    let paths = ["volume", "old", "new", "disk", "clone"].map(|name| dir.path().join(name));
    let [v, old, new, disk, clone] = paths.each_ref().map(|path| text(path));
    let [old_id, new_id] =
        [old, new].map(|key| json(&ok(&["key", "new", key, "--json"]))["id"].as_str().unwrap().to_owned());
    fails(&["key", "new", old], 1, &[old, "exists"]);
    fails(&["create", v, "--key", "Cargo.toml"], 1, &["Cargo.toml"]);
    ok(&["create", v, "--key", old]);
    ok(&["put", v, "table", "k", "value", "--key", old]);
    fails(&["get", v, "table", "k"], 1, &[&old_id, "--key"]);
    fails(&["get", v, "table", "k", "--key", new], 1, &[&old_id, &new_id]);
    let writer = Volume::open(v, &Options::default().keys(Keys::file(old))).unwrap();
    fails(&["key", "set", v, new], 1, &[&old_id]);
    ok(&["key", "set", v, new, "--key", old]);
    ok(&["reseal", v, "--key", new]);
    writer.close().unwrap();
    let listed = json(&ok(&["key", "list", v, "--json"]));
    assert!(listed["keys"] == serde_json::json!([new_id]) && listed["old_bytes"] == 0, "{listed}");
    ok(&["replace", v, "3", disk, "--wait"]);
    for subcommand in ["scrub", "repair", "verify", "info", "log"] {
        ok(&[subcommand, v]);
    }
    ok(&["clone", v, clone, "--key", new]);
    fails(&["get", clone, "table", "k", "--key", old], 1, &[&new_id]);
    let saved = format!("\u{feff}{}\r\n", fs::read_to_string(new).unwrap().trim().to_uppercase());
    for name in [new, "env:SAVED"] {
        let got = ran(command(&["get", clone, "table", "k"])
            .envs([("QUORATE_KEY_FILE", name), ("SAVED", &saved)])
            .output()
            .unwrap());
        assert_eq!(got.out.trim(), "value", "{}", got.err);
    }
}

#[test]
fn key_set_names_the_members_and_the_backup_that_it_locks_out() {
    let dir = common::dir();
    let paths = ["volume", "old", "new"].map(|name| dir.path().join(name));
    let [v, old, new] = paths.each_ref().map(|path| text(path));
    let bucket = format!("file://{}/bucket", text(dir.path()));
    let [old_key, new_key] = [old, new].map(|path| Keys::create_file(path).unwrap());
    ok(&["create", v, "--key", old]);
    ok(&["backup", "run", v, &bucket, "--once", "--key", old]);
    let writer = Volume::open(v, &Options::default().keys(old_key.clone())).unwrap();
    let join = |address, keys| Volume::join(v, &Options::default().keys(keys).address(address)).unwrap();
    let _members = [join("forgotten", old_key.clone()), join("prepared", old_key.and(new_key))];
    until(|| writer.health().members.len() == 2);
    let set = super::run(&["key", "set", v, new, "--key", old]);
    let names = |word: &str| set.err.lines().any(|line| line.contains(word) && line.contains("locked out"));
    assert!(set.code == 0 && names("forgotten") && names(&bucket), "{}", set.err);
    assert!(!set.err.lines().any(|line| line.contains("prepared") && line.contains("stuck")), "{}", set.err);
    until(|| ok(&["members", v, "--key", new]).contains("does not open the volume"));
}

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn reseal_names_the_backup_that_holds_the_old_log() {
    let dir = common::dir();
    let paths = ["volume", "key"].map(|name| dir.path().join(name));
    let [v, key] = paths.each_ref().map(|path| text(path));
    let bucket = format!("file://{}/bucket", text(dir.path()));
    ok(&["key", "new", key]);
    ok(&["create", v]);
    ok(&["backup", "run", v, &bucket, "--once", "--rpo", "1s"]);
    ok(&["key", "set", v, key]);
    let refused = super::run(&["reseal", v, "--key", key]);
    assert!(refused.code == 1 && refused.err.contains("kept for a backup that is behind"), "{}", refused.err);
    ok(&["backup", "run", v, &bucket, "--once", "--key", key]);
    ok(&["reseal", v, "--key", key]);
}

#[test]
fn a_new_key_rewrites_nothing_and_reseal_tells_its_progress() {
    let dir = common::dir();
    let paths = ["volume", "key"].map(|name| dir.path().join(name));
    let [v, key] = paths.each_ref().map(|path| text(path));
    ok(&["key", "new", key]);
    ok(&["create", v]);
    let store = Store::open(v, &Options::default()).unwrap();
    store.replace_file("file", &vec![7; 2 << 20][..]).unwrap().1.wait().unwrap();
    let before = store.volume().health().tail;
    ok(&["key", "set", v, key]);
    assert!(store.volume().health().tail - before < 1 << 20);
    // The view keeps the plain log, so the command cannot end before it has printed a line of progress.
    let view = store.volume().view();
    let mut reseal = Child::with_lines(&mut command(&["reseal", v, "--key", key, "--json"]));
    let first = json(&reseal.line(PATIENCE).unwrap());
    assert!(first["reseal"]["old_bytes"].is_u64() && !reseal.has_ended(), "{first}");
    drop(view);
    let last = json(&reseal.join(PATIENCE).pop().unwrap());
    assert!(last["old_bytes"] == 0 && last["plain_bytes"] == 0, "{last}");
    store.close().unwrap();
}

/// Makes an encrypted volume. Returns its data key, which is unwrapped as the manual describes it, and three forms of the
/// user's key.
fn create_with_keys(v: &str, key: &str) -> [Vec<u8>; 4] {
    use aes_gcm_siv::aead::{AeadInOut, KeyInit};

    ok(&["key", "new", key]);
    ok(&["create", v, "--key", key]);
    let bytes = |hex: &str| {
        (0..hex.len() / 2).map(|i| u8::from_str_radix(&hex[2 * i..][..2], 16).unwrap()).collect::<Vec<u8>>()
    };
    let (digits, exported, mut wrapping) =
        (fs::read_to_string(key).unwrap(), json(&ok(&["key", "export", v])), [0; 32]);
    hkdf::Hkdf::<sha2::Sha256>::new(None, &bytes(&digits)).expand(b"quorate wrap 1", &mut wrapping).unwrap();
    let mut associated = bytes(&exported["log"].as_str().unwrap().replace('-', ""));
    associated.extend((exported["number"].as_u64().unwrap() as u32).to_le_bytes());
    let mut wrapped = bytes(exported["keys"][0]["wrapped"].as_str().unwrap());
    let (data_key, tag) = wrapped.split_last_chunk_mut::<16>().unwrap();
    let cipher = aes_gcm_siv::Aes256GcmSiv::new(&wrapping.into());
    cipher.decrypt_inout_detached(&[0; 12].into(), &associated, (&mut *data_key).into(), &(*tag).into()).unwrap();
    [&data_key[..], &bytes(&digits), &digits.as_bytes()[..32], &wrapping].map(<[u8]>::to_vec)
}

/// The copies of keys in the memory of a process: the index of the key, and whether core dumps leave the copy out.
fn copies_in(pid: u32, keys: &[Vec<u8>]) -> Vec<(usize, bool)> {
    let memory = fs::File::open(format!("/proc/{pid}/mem")).unwrap();
    let (mut range, mut found) = ([0; 2], Vec::new());
    for line in fs::read_to_string(format!("/proc/{pid}/smaps")).unwrap().lines() {
        if let Some((from, to)) = line.split(' ').next().unwrap().split_once('-') {
            range = [from, to].map(|hex| u64::from_str_radix(hex, 16).unwrap());
        } else if line.starts_with("VmFlags") && line.contains(" wr") {
            // A mapping that has gone meanwhile is in no dump either.
            let page =
                |at| Some([0; 4096]).and_then(|mut page| memory.read_exact_at(&mut page, at).ok().map(|()| page));
            for page in (range[0]..range[1]).step_by(4096).filter_map(page).filter(|page| *page != [0; 4096]) {
                let within = |key: &usize| page.windows(32).any(|window| window == keys[*key]);
                found.extend((0..keys.len()).filter(within).map(|key| (key, line.contains(" dd"))));
            }
        }
    }
    found
}

#[cfg(feature = "sqlite")]
#[test]
fn no_key_lies_in_memory_that_a_core_dump_has() {
    use std::io::Write;

    let dir = common::dir();
    let paths = ["volume", "key"].map(|name| dir.path().join(name));
    let [v, key] = paths.each_ref().map(|path| text(path));
    let keys = create_with_keys(v, key);
    let mut child = Child::with_lines(command(&["sqlite", v, "db", "--key", key]).stdin(Stdio::piped()));
    writeln!(child.process.stdin.as_ref().unwrap(), "CREATE TABLE t(x); SELECT 7;").unwrap();
    assert_eq!(child.line(PATIENCE).unwrap(), "7");
    let found = copies_in(child.id(), &keys);
    assert!(child.wait().success());
    assert!(found.contains(&(0, true)) && found.iter().all(|(_, is_left_out)| *is_left_out), "{found:?}");
}

#[test]
fn child_that_uses_a_key() {
    let Some(at) = std::env::var_os("QUORATE_KEYS_AT").map(PathBuf::from) else { return };
    let volume = Volume::open(at.join("volume"), &Options::default().keys(Keys::file(at.join("key")))).unwrap();
    common::patch(&volume, PageId::ROOT, 0, b"x");
    common::say("\nopen");
    until(|| at.join("close").exists());
    volume.close().unwrap();
    let_time_pass(2 * common::PATIENCE);
}

#[test]
fn no_key_is_left_in_memory_after_a_close() {
    let dir = common::dir();
    let keys = create_with_keys(text(&dir.path().join("volume")), text(&dir.path().join("key")));
    let mut child = Child::start(child_that_uses_a_key, &[("QUORATE_KEYS_AT", text(dir.path()).into())]);
    child.until("open", common::PATIENCE).unwrap();
    assert!(copies_in(child.id(), &keys).contains(&(0, true)));
    fs::write(dir.path().join("close"), "").unwrap();
    // The volume's threads end after the close.
    until(|| copies_in(child.id(), &keys).is_empty());
    assert!(!child.has_ended());
}
