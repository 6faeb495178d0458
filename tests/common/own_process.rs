//! Runs one test of this program in another process. The unit tests use this file, too.

use std::path::Path;
use std::process::{Command, Stdio};

/// The name by which the test harness knows a test function: its path without the crate's name.
fn name_of<F: Fn()>(_: &F) -> &'static str {
    std::any::type_name::<F>().split_once("::").unwrap().1
}

/// The command that runs only `test`. `program` is this program, or a copy of it.
pub fn test_command(program: &Path, test: &impl Fn()) -> Command {
    named_test_command(program, name_of(test))
}

/// The same for the test with this name.
pub fn named_test_command(program: &Path, name: &str) -> Command {
    let mut command = Command::new(program);
    command.args([name, "--exact", "--nocapture", "--include-ignored"]).stdin(Stdio::null());
    command
}

/// Runs a [`test_command`], and checks that its test has passed.
#[track_caller]
pub fn assert_passes(command: &mut Command) {
    let output = command.output().unwrap();
    let out = String::from_utf8_lossy(&output.stdout);
    println!("{out}");
    let passed = output.status.success() && out.contains("1 passed");
    assert!(passed, "the test failed in its own process: {}", String::from_utf8_lossy(&output.stderr));
}

/// Gives a test a process of its own, because it measures or changes its process: other tests run beside it in this
/// one.
///
/// In the process of its own this returns true. Otherwise it starts that process, checks that the test passed there,
/// and returns false: the caller has nothing left to do.
#[track_caller]
pub fn in_own_process(test: impl Fn()) -> bool {
    const ALONE: &str = "QUORATE_TEST_ALONE";
    let name = name_of(&test);
    if std::env::var(ALONE).is_ok_and(|alone| alone == name) {
        return true;
    }
    assert_passes(test_command(&std::env::current_exe().unwrap(), &test).env(ALONE, name));
    false
}
