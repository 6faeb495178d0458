//! Default sizes keep the command within the memory limit of its cgroup.

mod as_root {
    use crate::command::{ok, text};
    use crate::common;
    use std::fs;
    use std::io::{BufWriter, Write};
    use std::path::PathBuf;
    use std::process::{Command, Stdio};

    /// A group without a limit, within one that has a limit. Dropping it removes both.
    struct Groups(PathBuf);

    impl Groups {
        fn new(name: &str, mib: u64) -> Groups {
            let own = fs::read_to_string("/proc/self/cgroup").unwrap();
            let (above, limit) = match own.lines().find_map(|line| line.split_once(":memory:")) {
                Some((_, path)) => (format!("/sys/fs/cgroup/memory{path}"), "memory.limit_in_bytes"),
                // In version 2 a group with processes gives no limits to groups below it.
                None => ("/sys/fs/cgroup".into(), "memory.max"),
            };
            let groups = Groups(format!("{above}/quorate-{name}-{}", std::process::id()).into());
            fs::create_dir_all(groups.0.join("inner")).expect("this test needs root, and cgroups");
            fs::write(groups.0.join(limit), (mib << 20).to_string()).expect("this test needs the memory controller");
            groups
        }

        fn command(&self, args: &[&str]) -> Command {
            let mut command = Command::new("sh");
            command.args(["-c", r#"echo $$ >"$0" && exec "$@""#]).arg(self.0.join("inner/cgroup.procs"));
            command.arg(env!("CARGO_BIN_EXE_quorate")).args(args).stdin(Stdio::null());
            command
        }
    }

    impl Drop for Groups {
        fn drop(&mut self) {
            let _ = fs::remove_dir(self.0.join("inner")).and_then(|()| fs::remove_dir(&self.0));
        }
    }

    #[test]
    #[ignore = "needs root: makes cgroups"]
    fn a_load_is_larger_than_the_limit() {
        let (dir, groups) = (common::dir(), Groups::new("load", 80));
        let [volume, file] = ["volume", "file"].map(|name| dir.path().join(name));
        let mut lines = BufWriter::new(fs::File::create(&file).unwrap());
        let value = "v".repeat(3000);
        (0..30_000)
            .for_each(|n| writeln!(lines, "{{\"key\":\"{}\",\"value\":\"{value}\"}}", n * 7919 % 30_000).unwrap());
        drop(lines);
        ok(&["create", text(&volume)]);
        let loaded = groups.command(&["load", text(&volume), "table", text(&file), "--pack"]).output().unwrap();
        assert!(loaded.status.success(), "{loaded:?}");
        assert_eq!(ok(&["get", text(&volume), "table", "29999"]), value);
    }

    #[cfg(feature = "mount")]
    #[test]
    #[ignore = "needs root: makes cgroups, and mounts"]
    fn a_mount_serves_a_file_that_is_larger_than_the_limit() {
        let (dir, groups) = (common::dir(), Groups::new("mount", 96));
        let [volume, file, at] = ["volume", "file", "at"].map(|name| dir.path().join(name));
        fs::create_dir(&at).unwrap();
        fs::write(&file, b"a line of text\n".repeat(8 << 20)).unwrap();
        ok(&["create", text(&volume)]);
        ok(&["import", text(&volume), text(&file), "--pack"]);
        // Returns what the mount has told.
        let mounted = |more: &[&str], work: &dyn Fn() -> bool| {
            let mut command = groups.command(&["mount", text(&volume), text(&at)]);
            let mount = common::Child::with_lines(command.args(more).stderr(Stdio::piped()));
            mount.line(common::PATIENCE);
            let has_worked = work();
            common::run("umount", &["-l", text(&at)]);
            let ended = mount.output();
            assert!(has_worked && ended.status.success(), "{ended:?}");
            String::from_utf8(ended.stderr).unwrap()
        };
        let told = mounted(&[], &|| common::run("cmp", &[text(&file), text(&at.join("file"))]));
        assert!(told.contains("the cache is set to 24.0 MiB because the memory limit is 96.0 MiB"), "{told}");
        let told = mounted(&["--cache", "512MiB"], &|| true);
        assert!(told.contains("warning: --cache is 512.0 MiB, but the memory limit is 96.0 MiB"), "{told}");
    }
}
