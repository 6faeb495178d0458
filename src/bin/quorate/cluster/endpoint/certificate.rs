//! The certificate of the endpoints and of the servers behind them, and TLS with it.

use super::transport::Transport;
use crate::cluster::error::{ClusterError, at_path};
use std::io::{self, Read};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    self, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme,
};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// The most that is read of a certificate's or a key's file.
const FILE_MAX: u64 = 1 << 20;

/// A certificate with its chain and its key, which fit together.
#[derive(Clone)]
pub struct ServerCertificate {
    pub(super) chain_pem: Vec<u8>,
    pub(super) key_pem: Vec<u8>,
    check: Arc<SameCertificate>,
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

impl ServerCertificate {
    pub(super) fn read(chain: &Path, key: &Path) -> Result<ServerCertificate, ClusterError> {
        ServerCertificate::parse(read_file(chain)?, read_file(key)?).map_err(|cause| {
            ClusterError::new(format!("--tls-cert {} with --tls-key {}: {cause}", chain.display(), key.display()))
        })
    }

    pub(super) fn parse(chain_pem: Vec<u8>, key_pem: Vec<u8>) -> Result<ServerCertificate, String> {
        let chain: Vec<_> = CertificateDer::pem_slice_iter(&chain_pem).collect::<Result<_, _>>().unwrap_or_default();
        let leaf = chain.first().cloned().ok_or("no certificate was found: provide one in PEM format")?;
        let key = PrivateKeyDer::from_pem_slice(&key_pem)
            .map_err(|_| "no private key was found: provide one in PEM format, without a passphrase")?;
        let unusable = |e| match e {
            rustls::Error::InconsistentKeys(_) => {
                "the key does not match the first certificate: provide the matching key, and put the server \
                 certificate before its chain"
                    .into()
            }
            e => format!("{e}; use an X.509 v3 certificate with an ECDSA key, or an RSA key of 2048 bits or more"),
        };
        let provider = Arc::new(crypto::aws_lc_rs::default_provider());
        let check = Arc::new(SameCertificate { leaf, algorithms: provider.signature_verification_algorithms });

        let server = ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
        let mut server =
            server.and_then(|it| it.with_no_client_auth().with_single_cert(chain, key)).map_err(unusable)?;
        server.alpn_protocols = vec![b"postgresql".to_vec()];
        server.send_tls13_tickets = 0;

        let client = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let client = client.map_err(unusable)?.dangerous().with_custom_certificate_verifier(check.clone());
        let mut client = client.with_no_client_auth();
        client.resumption = Resumption::disabled();

        let (acceptor, connector) = (Arc::new(server).into(), Arc::new(client).into());
        Ok(ServerCertificate { chain_pem, key_pem, check, acceptor, connector })
    }

    /// Whether the present lies within its dates.
    pub(super) fn is_current(&self) -> bool {
        // Without a root this fails in any case, but the dates are checked first.
        let checked = ParsedCertificate::try_from(&self.check.leaf).and_then(|leaf| {
            let algorithms = self.check.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&leaf, &RootCertStore::empty(), &[], UnixTime::now(), algorithms)
        });
        use CertificateError::{ExpiredContext, NotValidYetContext};
        !matches!(checked, Err(rustls::Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. })))
    }

    /// Begins TLS with a client of PostgreSQL.
    pub(super) async fn accept(&self, client: Transport) -> io::Result<TlsStream<Transport>> {
        Ok(self.acceptor.accept(client).await?.into())
    }

    /// Begins TLS with a server, which must have this certificate.
    pub(super) async fn connect(&self, server: Transport) -> io::Result<TlsStream<Transport>> {
        Ok(self.connector.connect(ServerName::from(Ipv4Addr::LOCALHOST), server).await?.into())
    }
}

fn read_file(path: &Path) -> Result<Vec<u8>, ClusterError> {
    let mut bytes = Vec::new();
    std::fs::File::open(path).and_then(|file| file.take(FILE_MAX).read_to_end(&mut bytes)).map_err(at_path(path))?;
    Ok(bytes)
}

/// Trusts one certificate, whatever its names and dates are.
#[derive(Debug)]
struct SameCertificate {
    leaf: CertificateDer<'static>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for SameCertificate {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if *leaf == self.leaf {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
