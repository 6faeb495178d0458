//! The volume's own certificate authority, and the certificate that it signs.
//!
//! Clients trust the authority, so the certificate can get new names without a change on their side. The keys are among the
//! [`secrets`], so a copy of the volume cannot pose as its origin.

use super::certificate::ServerCertificate;
use crate::cluster::error::ClusterError;
use crate::context::warn;
use crate::output::render::path_error;
use quorate::side_files::{Secrets, TLS_KEYS};
use quorate::{Store, Table};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use std::collections::BTreeSet;
use std::io::Read;
use std::net::IpAddr;
use tokio_rustls::rustls::pki_types::ServerName;

/// The stored file from which clients get the authority's certificate.
pub const AUTHORITY_FILE: &str = "serve-ca.crt";
/// Where release 0.3.0 keeps the keys: one entry, with the fields of [`Issued`] in their order.
pub const OLD_TABLE: Table<&str, (&str, &str, &str, &str, &str)> = Table::new("quorate.tls");
pub const OLD_ENTRY: &str = "serve";
const FILE_BYTES_MAX: u64 = 64 << 10;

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

impl Issued {
    fn of([authority, authority_key, names, certificate, key]: [String; 5]) -> Issued {
        Issued { authority, authority_key, names, certificate, key }
    }

    fn encode(&self) -> String {
        let text =
            serde_json::json!([self.authority, self.authority_key, self.names, self.certificate, self.key]).to_string();
        format!("{:08x} {text}", crc32fast::hash(text.as_bytes()))
    }

    fn decode(line: &str) -> Option<Issued> {
        let issued = Issued::of(serde_json::from_str(line.split_once(' ')?.1).ok()?);
        (issued.encode() == line.trim_end()).then_some(issued)
    }
}

/// Whether the text of a file of keys is that of the authority with this certificate.
pub fn are_keys_of(text: &str, authority: &[u8]) -> bool {
    Issued::decode(text).is_some_and(|issued| issued.authority.as_bytes() == authority)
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

/// Where the keys of a volume's authority are.
pub struct AuthorityPlace<'a> {
    pub store: &'a Store,
    pub secrets: &'a Secrets,
    /// The store's contents come from another volume, so keys among them are not its own.
    pub is_copy: bool,
    /// The names in the cluster's record.
    pub names: &'a [String],
}

impl AuthorityPlace<'_> {
    /// The stored certificate if it has all `names`, or else a new one that adds them, which is stored.
    pub fn certificate(&self, names: &BTreeSet<String>) -> Result<ServerCertificate, ClusterError> {
        let published = self.stored(AUTHORITY_FILE);
        let copies = self.read_files()?;
        let in_table = self.read_old_table()?;
        // A disk that was away may have an earlier authority.
        let known = copies.iter().min_by_key(|copy| published.as_ref() != Some(&copy.authority)).or(in_table.as_ref());
        let has_names = |issued: &&Issued| names.iter().all(|name| issued.names.split(' ').any(|has| has == name));
        let issued = known.filter(has_names).cloned().map_or_else(|| issue(known, names), Ok).map_err(unusable)?;

        let store = || {
            if copies != vec![issued.clone(); self.secrets.directories().len()] {
                self.secrets.write(TLS_KEYS, &(issued.encode() + "\n")).map_err(ClusterError::new)?;
            }
            if published.as_ref() != Some(&issued.authority) {
                self.store.replace_file(AUTHORITY_FILE, issued.authority.as_bytes())?.1.wait()?;
                // A new or reset fork has the file of its parent, but its clients have never known that authority.
                if published.is_some() && !self.store.volume().is_fork() {
                    warn_of_changed_authority(known.is_none());
                }
            }
            in_table.as_ref().map_or(Ok(()), |old| self.remove_from_table(old.authority == issued.authority))
        };
        match store() {
            // Clients trust the authority, and that is stored. So full disks do not stop the server.
            Err(e) if known.is_some() => warn(format!("the certificate was not stored: {e}")),
            stored => stored?,
        }
        ServerCertificate::parse(issued.certificate.into(), issued.key.into()).map_err(unusable)
    }

    /// The good copies. Fails if there is none, and a new authority would replace one that only cannot be read.
    fn read_files(&self) -> Result<Vec<Issued>, ClusterError> {
        let files = self.secrets.read(TLS_KEYS);
        let good: Vec<Issued> = files.iter().flatten().flatten().filter_map(|file| Issued::decode(file)).collect();
        let absent = files.iter().filter(|file| matches!(file, Ok(None))).count();
        if good.is_empty() && 2 * absent < files.len() {
            let mut named = files.iter().zip(self.secrets.directories());
            let failure = named.find_map(|(file, at)| Some(path_error(&at.join(TLS_KEYS), file.as_ref().err()?)));
            return Err(unusable(failure.unwrap_or_else(|| "it is damaged".into())));
        }
        Ok(good)
    }

    fn read_old_table(&self) -> Result<Option<Issued>, ClusterError> {
        let entry = self.store.get(OLD_TABLE, OLD_ENTRY)?.filter(|_| !self.is_copy);
        Ok(entry.map(|entry| Issued::of(<[&str; 5]>::from(entry.value()).map(String::from))))
    }

    fn remove_from_table(&self, is_in_use: bool) -> Result<(), ClusterError> {
        self.store.remove(OLD_TABLE, OLD_ENTRY)?.wait()?;
        if is_in_use {
            warn(format!(
                "earlier states, forks, clones and backups of the volume contain its private TLS keys: to replace \
                 them, stop `serve`, delete {TLS_KEYS} in the volume's directories, and give clients the new \
                 {AUTHORITY_FILE}"
            ));
        }
        Ok(())
    }

    fn stored(&self, name: &str) -> Option<String> {
        let file = self.store.read().and_then(|state| state.file(name)).ok()?;
        std::io::read_to_string(file.take(FILE_BYTES_MAX)).ok()
    }
}

fn warn_of_changed_authority(is_new: bool) {
    let change = match is_new {
        true => "the volume has a new certificate authority",
        false => "this site's certificate authority differs from the one that last served this data",
    };
    warn(format!(
        "{change}, so clients that verify the server need the current {AUTHORITY_FILE}; to keep the previous \
         authority, copy its {TLS_KEYS} into each of the volume's directories, and start `serve` again"
    ));
}

fn unusable(cause: impl std::fmt::Display) -> ClusterError {
    ClusterError::new(format!(
        "{TLS_KEYS} in the volume's directories cannot be used: {cause}; delete it to generate a new authority, or \
         pass --tls-cert"
    ))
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

    let former_names = former.into_iter().flat_map(|former| former.names.split_whitespace().map(String::from));
    let names = Vec::from_iter(names | &former_names.collect());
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
