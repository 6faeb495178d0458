//! The operations that move a cluster's database: into a new volume, and to a new major version.

use crate::cli_error::{CliError, at_path};
use crate::dev::temporary_directories::remove_tree;
use crate::dev::tied_child::TiedChild;
use crate::dev::torture::Halt;
use crate::dev::torture::plan::name_of;
use crate::dev::torture::round::TortureRound;
use crate::input::volume_path::VolumePath;
use rustix::process::{Pid, Signal, kill_process};
use std::process::Stdio;

/// Whether a newer PostgreSQL is installed than the one that creates a round's files.
#[cfg(feature = "serve")]
pub fn has_newer_version() -> bool {
    use crate::cluster::server::programs::Programs;
    let installed = Programs::installed(&crate::cluster::server::kinds::POSTGRES, None).unwrap_or_default();
    installed.iter().map(Programs::major_version).max() > installed.first().map(Programs::major_version)
}

#[cfg(not(feature = "serve"))]
pub fn has_newer_version() -> bool {
    false
}

impl TortureRound<'_> {
    /// Upgrades while the clients write. A command that was killed may have done that already.
    pub fn upgrade_major_version(&mut self) -> Result<(), Halt> {
        #[cfg(feature = "serve")]
        self.drop_peers()?;
        self.insist_unless_done(&["cluster".into(), "upgrade".into(), self.volume()], "no PostgreSQL newer")
    }

    /// Imports the stopped server of a clone into a new volume, which must then have all that was acknowledged before.
    pub fn import(&mut self) -> Result<(), Halt> {
        let Some(cluster) = self.cluster() else { return Ok(()) };
        let places = ["source", "imported"].map(|name| self.directories.file(name));
        let [source, target] =
            places.each_ref().map(|place| VolumePath(quorate::Placement::new([place])).to_argument());
        let jolt = self.jolt.take();
        let begun = self.now();
        let cloned = self.persist("`quorate clone`", |round| {
            remove_tree(&places[0])?;
            Ok(round.command(&["clone".into(), round.volume(), source.clone()])?.succeeded())
        })?;
        self.lists_of_copy(&source)?;
        self.insist(&["create".into(), target.clone()])?;
        if name_of(&cluster.engine) != "postgres" {
            // The files of a stopped MariaDB do not tell its options.
            self.insist(&["settings".into(), target.clone(), "server-options=--lower-case-table-names=0".into()])?;
        }

        // The server's OS user may not be able to enter the test's directories.
        let files = std::path::PathBuf::from(format!("/tmp/quorate-torture-{}", std::process::id()));
        std::fs::create_dir(&files).map_err(at_path(&files))?;
        let mut mount = self.processes.launch.command();
        mount.arg("mount").arg(source).arg(&files).stdout(Stdio::null()).stderr(self.processes.launch.log("mount")?);
        let mut mount = TiedChild(mount.spawn().map_err(CliError::new)?);
        let data = files.join(name_of(&cluster.engine));
        self.persist("the mount of a clone", |_| Ok(data.metadata().map_err(|e| e.to_string())))?;
        self.jolt = jolt;
        let imported = self
            .insist_unless_done(&["cluster".into(), "import".into(), target.clone(), data.into()], "already contains");
        kill_process(Pid::from_child(&mount.0), Signal::TERM).map_err(CliError::new)?;
        self.persist("the end of a mount", |_| Ok(mount.0.try_wait().map_err(CliError::new)?.ok_or("it runs".into())))?;
        std::fs::remove_dir(&files).map_err(at_path(&files))?;
        imported?;

        // An imported server has a new port, which its job does not know.
        let lists =
            self.persist("a read of an import", |round| round.lists_of_served_copy(&cluster, &target, false))?;
        let complete_to = if cloned.has_warned() { std::time::Duration::ZERO } else { begun };
        self.board.ledger.lock().enter_copy("cluster import", complete_to, &lists);
        Ok(places.iter().try_for_each(|place| remove_tree(place))?)
    }
}
