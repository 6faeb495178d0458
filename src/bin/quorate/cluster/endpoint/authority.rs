//! The volume's own certificate authority, and the certificate that it signs.
//!
//! Clients trust the authority, so the certificate can get new names without a change on their side. The keys are in a
//! table, because other accounts can read stored files through the mount.

use super::certificate::ServerCertificate;
use crate::cluster::error::ClusterError;
use crate::context::warn;
use quorate::{Store, Table};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use std::collections::BTreeSet;
use std::net::IpAddr;
use tokio_rustls::rustls::pki_types::ServerName;

/// The stored file from which clients get the authority's certificate.
pub const AUTHORITY_FILE: &str = "serve-ca.crt";
const TABLE_NAME: &str = "quorate.tls";
/// One entry, with the fields of [`Issued`] in their order.
const ISSUED: Table<&str, (&str, &str, &str, &str, &str)> = Table::new(TABLE_NAME);
const ENTRY: &str = "serve";

/// Certificates and keys as PEM.
#[derive(Clone, PartialEq, Eq)]
struct Issued {
    authority: String,
    authority_key: String,
    /// The certificate's names, with spaces between them.
    names: String,
    certificate: String,
    key: String,
}

/// Whether a certificate can have this name.
pub fn is_name(name: &str) -> bool {
    ServerName::try_from(name.strip_prefix("*.").unwrap_or(name)).is_ok()
}

/// The names under which clients may reach the endpoints.
pub fn names(given: &[String], listening: &[IpAddr]) -> BTreeSet<String> {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let usual = ["localhost".into(), "127.0.0.1".into(), "::1".into(), host];
    let addresses = listening.iter().filter(|address| !address.is_unspecified()).map(IpAddr::to_string);
    usual.into_iter().chain(addresses).chain(given.iter().cloned()).filter(|name| is_name(name)).collect()
}

/// The stored certificate if it has all `names`, or else a new one, which is stored.
pub fn certificate(store: &Store, names: &BTreeSet<String>) -> Result<ServerCertificate, ClusterError> {
    let damaged = |cause: String| {
        ClusterError::new(format!(
            "the certificate in the table {TABLE_NAME} cannot be used: {cause}; remove the table, or give --tls-cert"
        ))
    };
    let stored = read(store)?;
    let has_names = |issued: &&Issued| names.iter().all(|name| issued.names.split(' ').any(|has| has == name));
    let issued = match stored.as_ref().filter(has_names) {
        Some(issued) => issued.clone(),
        None => issue(stored.as_ref(), names).map_err(|e| damaged(e.to_string()))?,
    };
    if stored.as_ref() != Some(&issued) || !is_published(store, &issued) {
        match write(store, &issued) {
            // Clients trust the authority, and that is stored. So a full volume does not stop the server.
            Err(e) if stored.is_some() => warn(format!("the certificate was not stored: {}", e.message)),
            written => written?,
        }
    }
    ServerCertificate::parse(issued.certificate.into(), issued.key.into()).map_err(damaged)
}

fn read(store: &Store) -> Result<Option<Issued>, ClusterError> {
    Ok(store.get(ISSUED, ENTRY)?.map(|entry| {
        let [authority, authority_key, names, certificate, key] = <[&str; 5]>::from(entry.value()).map(String::from);
        Issued { authority, authority_key, names, certificate, key }
    }))
}

fn is_published(store: &Store, issued: &Issued) -> bool {
    let file = store.read().and_then(|state| state.file(AUTHORITY_FILE));
    file.is_ok_and(|file| {
        file.len() == issued.authority.len() as u64
            && std::io::read_to_string(file).is_ok_and(|it| it == issued.authority)
    })
}

fn write(store: &Store, issued: &Issued) -> Result<(), ClusterError> {
    let Issued { authority, authority_key, names, certificate, key } = issued;
    let entry = (authority.as_str(), authority_key.as_str(), names.as_str(), certificate.as_str(), key.as_str());
    store.insert(ISSUED, ENTRY, entry)?.wait()?;
    Ok(store.replace_file(AUTHORITY_FILE, authority.as_bytes())?.1.wait()?)
}

/// Makes a certificate, and an authority unless `former` has one. Neither expires.
fn issue(former: Option<&Issued>, names: &BTreeSet<String>) -> Result<Issued, rcgen::Error> {
    let authority_key = former.map_or_else(KeyPair::generate, |former| KeyPair::from_pem(&former.authority_key))?;
    let mut authority = CertificateParams::default();
    // Clients find an authority by its name, and may trust those of several volumes.
    let mark: String =
        authority.key_identifier(&authority_key).iter().take(8).map(|byte| format!("{byte:02x}")).collect();
    authority.distinguished_name.push(DnType::CommonName, format!("quorate authority {mark}"));
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];

    let names: Vec<String> = names.iter().cloned().collect();
    let key = KeyPair::generate()?;
    let mut leaf = CertificateParams::new(names.clone())?;
    leaf.distinguished_name.push(DnType::CommonName, "quorate serve");
    leaf.is_ca = IsCa::ExplicitNoCa;
    leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    leaf.use_authority_key_identifier_extension = true;

    Ok(Issued {
        authority: match former {
            Some(former) => former.authority.clone(),
            None => authority.self_signed(&authority_key)?.pem(),
        },
        authority_key: authority_key.serialize_pem(),
        names: names.join(" "),
        certificate: leaf.signed_by(&key, &Issuer::from_params(&authority, &authority_key))?.pem(),
        key: key.serialize_pem(),
    })
}
