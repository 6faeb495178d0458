//! One module creates the files of a volume, so that all of them get the volume's owner.

use super::sources;

const CREATIONS: &str =
    "File::create .create(true .create_new(true OFlags::CREATE O_CREAT fs::write( fs::copy( create_dir(
    create_dir_all( DirBuilder mkdir( mkdirat( symlink( symlinkat( hard_link( ::linkat( mknod";

#[test]
fn only_one_module_creates_entries_in_a_volume() {
    let all = ["engine", "volume", "store", "backup", "sqlite"].into_iter().flat_map(sources);
    let creates = |code: &str| {
        let code = code.replace("is_symlink(", "");
        CREATIONS.split_whitespace().any(|call| code.contains(call))
    };
    let found: Vec<String> = all.filter(|source| creates(&source.code)).map(|source| source.name).collect();
    // A key file lies outside of the volume, and belongs to the user who asked for it.
    assert_eq!(
        found,
        ["engine/disk/owner.rs", "engine/seal/user_keys.rs"],
        "use the functions of `engine::disk::owner`"
    );
}
