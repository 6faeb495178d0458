//! Makes a server start on files that were copied while MariaDB or MySQL wrote them. InnoDB cannot recover from files of
//! different times, so the fork gets an empty InnoDB, and keeps the accounts and the persisted settings.

use crate::cluster::error::ClusterError;
use crate::cluster::login::secret_files::write_as;
use crate::cluster::server::child::{output, output_unless};
use crate::cluster::server::kinds::Engine;
use crate::cluster::server::launch::{Launch, ServerRole};
use crate::cluster::server::offline::OfflineMysql;
use crate::cluster::server::server_mount::ServerMount;
use crate::cluster::server::{marker_files, persisted};
use quorate::Store;
use std::path::Path;
use std::process::Command;

/// MariaDB has its accounts outside of InnoDB, and creates these files if they are missing.
const EMPTY_MARIADB: &str = r#"cd "$0"; for table in mysql/*.ibd; do rm -f "$table" "${table%.ibd}.frm"; done
    rm -f ibdata* ib_logfile* ib_buffer_pool undo[0-9][0-9][0-9] ddl_recovery.log tc.log *.index"#;
/// With these MySQL applies the redo log, ignores the undo logs, and only reads.
const SALVAGE: [&str; 3] = ["--innodb-force-recovery=5", "--skip-log-bin", "--persisted-globals-load=OFF"];
const DUMP: &str = "--user=root --replace --no-create-info --skip-opt --skip-triggers --no-tablespaces --hex-blob \
    --column-statistics=0 --set-gtid-purged=OFF mysql user db global_grants role_edges plugin component";

pub fn keep_only_accounts(
    launch: &Launch,
    store: &Store,
    mount: &ServerMount,
    is_stopped: &dyn Fn() -> bool,
) -> Result<(), ClusterError> {
    let data = mount.data(launch.kind);
    if launch.kind.engine == Engine::Mariadb {
        return output(launch.account.command(Path::new("sh")).args(["-ec", EMPTY_MARIADB]).arg(data)).map(drop);
    }
    let salvage = Launch { required: SALVAGE.map(String::from).into(), ..launch.clone() };
    let torn = OfflineMysql::start(&salvage, store, mount, is_stopped)?;
    let mut dump = launch.account.command(&launch.programs.path("mysqldump")?);
    let accounts = output_unless(dump.args(["--no-defaults", &torn.socket]).args(DUMP.split(' ')), is_stopped)?;
    drop(torn);

    let settings = marker_files::stored(store, launch.kind, persisted::FILE)?;
    output(Command::new("rm").arg("-rf").arg(&data))?;
    Launch { role: ServerRole::Own, ..launch.clone() }.create_files(mount, None, is_stopped)?;
    let empty = OfflineMysql::start(launch, store, mount, is_stopped)?;
    empty.run(&format!("DELETE FROM user;\n{accounts}"))?;
    empty.stop()?;
    settings.map_or(Ok(()), |bytes| write_as(&launch.account, &data.join(persisted::FILE), "077", &bytes))
}
