//! Members beside a frozen disk, and as another user in a container.

use crate::common::{self, Child, Mount, until};
use crate::members::processes::Group;

#[test]
#[ignore = "needs root"]
fn an_heir_takes_over_beside_a_frozen_az() {
    let dir = common::dir();
    let mut disk = Mount::new(dir.path(), "disk", 2000);
    let third = Mount::new(dir.path(), "third", 2000);
    let azs = [dir.path(), &disk.path, &third.path].map(|disk| disk.join("az"));
    azs.iter().for_each(|az| std::fs::create_dir(az).unwrap());
    let mut group = Group::new(azs);
    for _ in common::rounds(3, 20) {
        group.await_all();
        disk.freeze();
        group.kill(None, |await_commits| {
            // A process that hangs on the disk could not be reaped.
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(await_commits));
            disk.thaw();
            result.unwrap();
        });
    }
    group.finish();
}

#[test]
#[ignore = "needs root"]
fn another_user_follows_from_a_container_and_can_ask_for_nothing() {
    use crate::members::{MOST, heir};
    use quorate::{Options, PageId, Via, Volume};
    use std::os::unix::fs::PermissionsExt;
    if let Ok(at) = std::env::var("CONTAINED_AT") {
        #[allow(unsafe_code)]
        // SAFETY: the calls take plain numbers.
        let failed = unsafe { libc::setgid(65534) | libc::setuid(65534) };
        assert!(failed == 0 && Volume::join(at.as_str(), &heir(0)).is_err());
        let member = Volume::join(at.as_str(), &Options::default()).unwrap();
        until(|| {
            member.health().via == Via::Board && member.view_fresh(MOST).unwrap().read(PageId::ROOT).unwrap()[0] == 7
        });
        let refused = member.reader().unwrap().running_writer().unwrap().snapshot("mine").unwrap_err();
        return assert!(refused.to_string().contains("owner and root"), "{refused}");
    }
    let dir = tempfile::tempdir_in("/var/tmp").unwrap();
    std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
    Volume::create(dir.path(), &Options::default().file_mode(0o644)).unwrap().close().unwrap();
    let volume = Volume::open(dir.path(), &Options::default()).unwrap();
    let script = r#"mount -o bind,ro "$CONTAINED_AT" "$CONTAINED_AT" && exec "$0" --ignored another_user_follows_from"#;
    let mut command = std::process::Command::new("unshare");
    command.args(["-fpinum", "--mount-proc", "sh", "-c", script]).arg(std::env::current_exe().unwrap());
    let mut child = Child::spawn(command.env("CONTAINED_AT", dir.path()));
    until(|| volume.health().members.len() == 1);
    common::patch(&volume, PageId::ROOT, 0, &[7]);
    assert!(child.wait().success());
}
