//! The volume's own certificate, the user's, and their files.

use super::super::authority::{self, AUTHORITY_FILE, AuthorityPlace, OLD_ENTRY, OLD_TABLE};
use super::super::certificate::ServerCertificate;
use crate::cluster::server::account::Account;
use quorate::Store;
use quorate::side_files::{Secrets, TLS_KEYS};
use rcgen::{CertificateParams, KeyPair};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};

pub fn any() -> ServerCertificate {
    let key = KeyPair::generate().unwrap();
    ServerCertificate::parse(
        CertificateParams::default().self_signed(&key).unwrap().pem().into(),
        key.serialize_pem().into(),
    )
    .unwrap()
}

fn disks() -> (tempfile::TempDir, [PathBuf; 3]) {
    let root = tempfile::tempdir().unwrap();
    let directories = ["a", "b", "c"].map(|name| root.path().join(name));
    directories.iter().for_each(|directory| std::fs::create_dir_all(directory.join("slot-0")).unwrap());
    (root, directories)
}

fn key_of(store: &Store, directories: &[PathBuf], is_copy: bool) -> Option<Vec<u8>> {
    let secrets = &Secrets::new(directories, &store.volume().view());
    Some(AuthorityPlace { store, secrets, is_copy, names: &[] }.certificate(&authority::names(&[], &[])).ok()?.key_pem)
}

#[test]
fn the_keys_outlast_two_disks_and_are_not_replaced_when_damaged() {
    let store = Store::temporary().unwrap();
    let (_root, directories) = disks();
    let key = key_of(&store, &directories, false).unwrap();
    let files = directories.each_ref().map(|directory| directory.join(TLS_KEYS));
    let good = std::fs::read_to_string(&files[0]).unwrap();
    let damage = |file: &PathBuf| std::fs::write(file, good.replace("localhost", "localhose")).unwrap();
    damage(&files[0]);
    std::fs::remove_file(&files[1]).unwrap();
    assert_eq!(key_of(&store, &directories, false), Some(key));
    assert!(files.iter().all(|file| std::fs::read_to_string(file).unwrap() == good));
    files.iter().for_each(damage);
    assert_eq!(key_of(&store, &directories, false), None);
}

#[test]
fn keys_in_the_table_move_out_of_their_own_volume_and_serve_no_copy() {
    let old = any();
    let [chain, key] = [&old.chain_pem, &old.key_pem].map(|pem| str::from_utf8(pem).unwrap());
    let names = Vec::from_iter(authority::names(&[], &[])).join(" ");
    for is_copy in [false, true] {
        let store = Store::temporary().unwrap();
        store.insert(OLD_TABLE, OLD_ENTRY, (chain, key, &*names, chain, key)).unwrap().wait().unwrap();
        let (_root, directories) = disks();
        for _ in 0..2 {
            assert_eq!(key_of(&store, &directories, is_copy).unwrap() == old.key_pem, !is_copy);
        }
        assert_eq!(store.get(OLD_TABLE, OLD_ENTRY).unwrap().is_some(), is_copy);
    }
}

fn is_trusted(authority: &str, certificate: &ServerCertificate, name: &str) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.as_bytes()).unwrap()).unwrap();
    let verifier =
        WebPkiServerVerifier::builder_with_provider(roots.into(), default_provider().into()).build().unwrap();
    let leaf = CertificateDer::from_pem_slice(&certificate.chain_pem).unwrap();
    verifier.verify_server_cert(&leaf, &[], &name.try_into().unwrap(), &[], UnixTime::now()).is_ok()
}

#[test]
fn the_certificate_stays_and_new_names_keep_the_authority() {
    let store = Store::temporary().unwrap();
    let (_root, directories) = disks();
    let secrets = &Secrets::new(&directories, &store.volume().view());
    let place = AuthorityPlace { store: &store, secrets, is_copy: false, names: &[] };
    let published = || std::io::read_to_string(store.read().unwrap().file(AUTHORITY_FILE).unwrap()).unwrap();
    let usual = authority::names(&[], &[]);
    let first = place.certificate(&usual).unwrap();
    let root = published();
    assert!(is_trusted(&root, &first, "localhost") && !is_trusted(&root, &first, "db.example"));

    crate::store::remove(&store, AUTHORITY_FILE).unwrap();
    assert_eq!(place.certificate(&usual).unwrap().chain_pem, first.chain_pem);
    assert_eq!(published(), root);

    let more = authority::names(&["db.example".into()], &[[192, 0, 2, 1].into()]);
    let second = place.certificate(&more).unwrap();
    assert!(["db.example", "192.0.2.1", "127.0.0.1"].iter().all(|name| is_trusted(&root, &second, name)));
    assert_eq!(published(), root);
}

#[test]
fn a_new_certificate_keeps_the_earlier_names() {
    let store = &Store::temporary().unwrap();
    let (_disks, directories) = disks();
    let secrets = &Secrets::new(&directories, &store.volume().view());
    let place = AuthorityPlace { store, secrets, is_copy: false, names: &[] };
    place.certificate(&authority::names(&["early.example".into()], &[])).unwrap();

    let certificate = place.certificate(&authority::names(&["db.example".into(), "b.example".into()], &[])).unwrap();
    let published = std::io::read_to_string(store.read().unwrap().file(authority::AUTHORITY_FILE).unwrap()).unwrap();
    for name in ["early.example", "db.example", "b.example"] {
        assert!(is_trusted(&published, &certificate, name), "{name}");
    }
    assert!(!is_trusted(&published, &certificate, "other.example"));
}

#[test]
fn a_bad_certificate_is_refused_with_its_cause() {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    let chain = params.self_signed(&key).unwrap().pem();
    let parse = |chain: &str, key: &str| ServerCertificate::parse(chain.into(), key.into());
    let table = [
        (&key.serialize_pem(), key.serialize_pem(), "no certificate was found"),
        (&chain, chain.clone(), "no private key was found"),
        (&chain, KeyPair::generate().unwrap().serialize_pem(), "the key does not match the first certificate"),
    ];
    for (chain, key, cause) in table {
        assert!(parse(chain, &key).err().unwrap().starts_with(cause), "{cause}");
    }
    assert!(parse(&chain, &key.serialize_pem()).unwrap().is_current());
    params.not_after = rcgen::date_time_ymd(2000, 1, 1);
    assert!(!parse(&params.self_signed(&key).unwrap().pem(), &key.serialize_pem()).unwrap().is_current());
}

#[test]
fn the_files_are_private_and_last_while_they_are_used() {
    let certificate = any();
    let account = Account::choose(None, "nobody").unwrap();
    let files = certificate.install(&account).unwrap();
    let key = files.key();
    drop(certificate.install(&account).unwrap());
    let facts = key.metadata().unwrap();
    assert_eq!((facts.mode() & 0o777, facts.uid()), (0o600, account.uid));
    drop(files);
    assert!(!key.parent().unwrap().exists());
}
