//! Why a client gets no session, in words and in each server's codes.

use std::time::Duration;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginRefusal {
    #[error("too many connections: the limit of `quorate serve` is {0}; close some, or raise --max-connections")]
    TooMany(usize),
    #[error(
        "no server accepted the connection within {held:?} ({cause}): see the log of `quorate serve`, or raise \
         --hold-timeout"
    )]
    NoServer { held: Duration, cause: String },
    #[error("`quorate serve` is shutting down: please reconnect")]
    Closing,
    #[error("this site has lost its lease as the primary: connect to another site, or try again")]
    NoLease,
    #[error("the login took longer than {0:?}: reconnect, or raise --login-timeout for `quorate serve`")]
    TooSlow(Duration),
    #[error("non-loopback clients must use TLS: enable it in the client")]
    NoTls,
    #[error("the client does not speak this server's protocol: check the port")]
    BadPacket,
    /// Nobody is left to tell.
    #[error("the client disconnected")]
    Gone,
}

impl LoginRefusal {
    pub fn sqlstate(&self) -> &'static str {
        match self {
            LoginRefusal::TooMany(_) => "53300",
            LoginRefusal::NoServer { .. } | LoginRefusal::Closing | LoginRefusal::NoLease => "57P03",
            LoginRefusal::TooSlow(_) => "57014",
            LoginRefusal::NoTls => "28000",
            LoginRefusal::BadPacket | LoginRefusal::Gone => "08P01",
        }
    }

    pub fn mysql_code(&self) -> u16 {
        match self {
            LoginRefusal::TooMany(_) => 1040,
            LoginRefusal::NoServer { .. } | LoginRefusal::Closing | LoginRefusal::NoLease => 1053,
            LoginRefusal::TooSlow(_) => 1159,
            LoginRefusal::NoTls => 3159,
            LoginRefusal::BadPacket | LoginRefusal::Gone => 1043,
        }
    }
}

/// For errors on a client's connection.
impl From<std::io::Error> for LoginRefusal {
    fn from(_: std::io::Error) -> LoginRefusal {
        LoginRefusal::Gone
    }
}
