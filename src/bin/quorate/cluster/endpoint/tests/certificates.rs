//! The volume's own certificate, the user's, and their files.

use super::super::authority::{self, AUTHORITY_FILE};
use super::super::certificate::ServerCertificate;
use crate::cluster::server::account::Account;
use quorate::Store;
use rcgen::{CertificateParams, KeyPair};
use std::os::unix::fs::MetadataExt;
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};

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
    let published = || std::io::read_to_string(store.read().unwrap().file(AUTHORITY_FILE).unwrap()).unwrap();
    let usual = authority::names(&[], &[]);
    let first = authority::certificate(&store, &usual).unwrap();
    let root = published();
    assert!(is_trusted(&root, &first, "localhost") && !is_trusted(&root, &first, "db.example"));

    crate::store::remove(&store, AUTHORITY_FILE).unwrap();
    assert_eq!(authority::certificate(&store, &usual).unwrap().chain_pem, first.chain_pem);
    assert_eq!(published(), root);

    let more = authority::names(&["db.example".into()], &[[192, 0, 2, 1].into()]);
    let second = authority::certificate(&store, &more).unwrap();
    assert!(["db.example", "192.0.2.1", "127.0.0.1"].iter().all(|name| is_trusted(&root, &second, name)));
    assert_eq!(published(), root);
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
        (&chain, KeyPair::generate().unwrap().serialize_pem(), "the key is not that of the first certificate"),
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
    let certificate = authority::certificate(&Store::temporary().unwrap(), &authority::names(&[], &[])).unwrap();
    let account = Account::choose(None, "nobody").unwrap();
    let files = certificate.install(&account).unwrap();
    let key = files.key();
    drop(certificate.install(&account).unwrap());
    let facts = key.metadata().unwrap();
    assert_eq!((facts.mode() & 0o777, facts.uid()), (0o600, account.uid));
    drop(files);
    assert!(!key.parent().unwrap().exists());
}
