//! No file shows more than the volume's own, and an encrypted volume's disks give away no secret.

use super::{ok, text};
use crate::common;
use quorate::{Options, Store};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

pub fn mode(file: impl AsRef<Path>) -> u32 {
    fs::metadata(file).unwrap().mode() & 0o777
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let all = entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] });
    all.filter(|path| path.is_file()).collect()
}

#[test]
fn new_files_have_the_volumes_mode_and_replaced_ones_keep_theirs() {
    for wanted in [0o600, 0o640] {
        let dir = common::dir();
        let [db, copy] = ["db", "copy"].map(|name| format!("{}/{name}", text(dir.path())));
        Store::open_or_create(&*db, &Options::default().file_mode(wanted)).unwrap().close().unwrap();
        // The umask may have taken the group's access away.
        let own = mode(&files_below(&Path::new(&db).join("az-0/slot-0"))[0]);
        ok(&["import", &db, file!(), "--name", "file"]);
        ok(&["fork", &db, "trial"]);
        ok(&["settings", &db, "port=5440"]);
        ok(&["settings", &db, "port=5441", "--fork", "trial"]);
        ok(&["fork", &db, "trial", "--reset"]);
        ok(&["put", &db, "t", "k", "v"]);
        ok(&["export", &db, "file", &copy]);
        for file in files_below(dir.path()) {
            assert_eq!(mode(&file), own, "{}", file.display());
        }
        for kept in [0o400, 0o664] {
            fs::set_permissions(&copy, PermissionsExt::from_mode(kept)).unwrap();
            ok(&["export", &db, "file", &copy]);
            assert_eq!(mode(&copy), kept);
        }
    }
}

#[cfg(feature = "encrypt")]
mod encrypted {
    use super::*;
    use crate::command::fails;

    #[test]
    #[cfg(feature = "serve")]
    fn the_secrets_of_serve_are_encrypted_and_outlast_new_keys_and_a_reset() {
        let dir = common::dir();
        let [db, old, new] = ["db", "old", "new"].map(|name| format!("{}/{name}", text(dir.path())));
        let plant = |directory: &str| {
            for name in ["password", "token.key", "tls.keys"] {
                fs::write(format!("{db}/{directory}/{name}"), "hunter2\n").unwrap();
            }
        };
        let check = |key: &str| {
            for file in files_below(db.as_ref()).into_iter().filter(|file| file.metadata().unwrap().len() < 4096) {
                assert!(!String::from_utf8_lossy(&fs::read(&file).unwrap()).contains("hunter2"), "{}", file.display());
            }
            for fork in [&[][..], &["--fork", "trial"]] {
                assert_eq!(ok(&[&["token", &db, "--initial-password", "--key", key], fork].concat()), "hunter2\n");
            }
        };
        ok(&["key", "new", &old]);
        ok(&["key", "new", &new]);
        ok(&["create", &db]);
        ok(&["fork", &db, "trial"]);
        fails(&["token", &db, "--initial-password"], 1, &["no generated password"]);
        plant(".");
        plant("az-0/forks/trial");
        ok(&["key", "set", &db, &old]);
        check(&old);
        fails(&["token", &db, "--initial-password"], 1, &["key"]);

        // The next writer encrypts plain files.
        plant(".");
        let writer = Store::open(&*db, &Options::default().keys(quorate::Keys::file(&old))).unwrap();
        check(&old);
        ok(&["key", "set", &db, &new, "--key", &old]);
        writer.close().unwrap();
        ok(&["fork", &db, "trial", "--reset", "--key", &new]);
        check(&new);
        ok(&["fork", &db, "trial", "--remove", "--key", &new]);
        ok(&["reseal", &db, "--key", &new]);
        assert_eq!(ok(&["token", &db, "--initial-password", "--key", &new]), "hunter2\n");
    }

    #[test]
    fn server_options_are_encrypted_and_the_directories_take_no_key() {
        let dir = common::dir();
        let [db, key, new, wrapped] =
            ["db", "key", "new", "wrapped"].map(|name| format!("{}/{name}", text(dir.path())));
        let option = "server-options=-c anything=hunter2";
        let settings = || files_below(db.as_ref()).into_iter().filter(|file| text(file).contains("/metadata"));
        let check = |key: &str| {
            for file in settings() {
                assert!(!String::from_utf8_lossy(&fs::read(&file).unwrap()).contains("hunter2"), "{}", file.display());
            }
            for fork in [&[][..], &["--fork", "trial"]] {
                assert!(ok(&[&["settings", &db, "--key", key], fork].concat()).contains("anything=hunter2"));
            }
        };
        ok(&["create", &db]);
        ok(&["key", "new", &format!("{db}/key")]);
        fails(&["key", "set", &db, &format!("{db}/key")], 1, &["a stolen disk"]);
        fs::rename(format!("{db}/key"), &key).unwrap();
        ok(&["settings", &db, option]);
        ok(&["fork", &db, "trial"]);
        ok(&["settings", &db, option, "--fork", "trial"]);
        let plain = Vec::from_iter(settings().map(|file| (fs::read(&file).unwrap(), file)));
        ok(&["key", "set", &db, &key]);
        check(&key);

        // An earlier release has left all of them plain, or a crash some.
        for count in [plain.len(), 5] {
            plain[..count].iter().for_each(|(bytes, file)| fs::write(file, bytes).unwrap());
            ok(&["put", &db, "t", "k", "v", "--key", &key]);
            ok(&["put", &db, "t", "k", "v", "--key", &key, "--fork", "trial"]);
            check(&key);
        }

        fails(&["settings", &db, "server-options=-c a=b", "port=1"], 1, &["key"]);
        ok(&["settings", &db, "port=2"]);
        assert!(ok(&["settings", &db]).contains("(encrypted)"));
        ok(&["settings", &db, &format!("{option} -c long={}", "x".repeat(16_000)), "--key", &key]);
        ok(&["key", "new", &new]);
        ok(&["key", "set", &db, &new, "--key", &key]);
        ok(&["fork", &db, "trial", "--reset", "--key", &new]);
        check(&new);
        ok(&["key", "export", &db, &wrapped]);
        assert_eq!(mode(&wrapped), 0o600);
    }

    #[test]
    #[ignore = "slow: .ci/tests runs it"]
    fn a_passphrase_file_with_several_lines_opens_a_volume_but_is_no_new_key() {
        let dir = common::dir();
        let [db, file] = ["db", "file"].map(|name| format!("{}/{name}", text(dir.path())));
        let key = format!("passphrase:{file}");
        fs::write(&file, "# comment\r\nsecret\r\n").unwrap();
        fails(&["create", &db, "--key", &key], 1, &["more than one line"]);
        fs::write(&file, "# comment\r\n\n \n").unwrap();
        ok(&["create", &db, "--key", &key]);
        fs::write(&file, "# comment\nsecret").unwrap();
        ok(&["fork", &db, "trial", "--key", &key]);
        ok(&["put", &db, "t", "k", "v", "--fork", "trial", "--key", &key]);
        fails(&["key", "set", &db, &key, "--key", &key], 1, &["more than one line"]);
    }
}
