//! The messages between the writer and other processes, and the socket that carries them.
//!
//! Each message is a type whose encoding is derived. Both sides have the same
//! [`PROTOCOL`](crate::base::lsn::format::PROTOCOL), which a change to any of these types raises.

pub(crate) mod connection;
pub(crate) mod control_socket;
pub(crate) mod member_message;
pub(crate) mod reply;
pub(crate) mod request;

use crate::error::ErrorKind;
use crate::error::reason::Reason;
use connection::{Packet, receive, send};
use request::Request;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::path::Path;
use std::time::Duration;

/// An encoded reply, whose type depends on the request.
pub(crate) type Answer = Result<Vec<u8>, Reason>;

/// Asks the process that has the control socket of `epoch` in an AZ, and waits up to `timeout` for its reply.
pub(crate) fn ask<R: DeserializeOwned>(
    az: &Path,
    epoch: u64,
    request: &Request,
    timeout: Duration,
) -> io::Result<Result<R, Reason>> {
    let socket = control_socket::connect(az, epoch, timeout)?;
    send(&socket, &Packet::Request(request.clone()), None)?;
    Ok(match receive(&socket, true)?.0 {
        Packet::Answer(answer) => reply_of(answer),
        _ => Err(not_understood()),
    })
}

pub(crate) fn reply_of<R: DeserializeOwned>(answer: Answer) -> Result<R, Reason> {
    postcard::from_bytes_exact(&answer?).map_err(|_| not_understood())
}

fn not_understood() -> Reason {
    Reason::new(ErrorKind::Other, "its response was not understood")
}

pub(crate) fn answer(reply: impl Serialize) -> Answer {
    postcard::to_vec(&reply).map_err(|e| Reason::new(ErrorKind::Other, format!("its response cannot be sent: {e}")))
}
