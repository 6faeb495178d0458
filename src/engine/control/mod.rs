//! The requests that other processes send to the writer, and its replies.
//!
//! Requests and replies are lines of text on the control socket. Both sides have the same
//! [`PROTOCOL`](crate::base::lsn::format::PROTOCOL).

pub(crate) mod reply;
pub(crate) mod request;

use crate::engine::disk::control_socket;
use crate::error::ErrorKind;
use crate::error::refusal::Refusal;
use reply::Reply;
use request::Request;
use std::io;
use std::path::Path;
use std::time::Duration;

/// Asks the process that has the control socket of `epoch` in an AZ, and waits up to `timeout` for its reply.
pub(crate) fn ask<R: Reply>(
    az: &Path,
    epoch: u64,
    request: &Request,
    timeout: Duration,
) -> io::Result<Result<R, Refusal>> {
    let text = match request.encode() {
        Ok(text) => text,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let unknown = || Refusal::new(ErrorKind::Other, "its response was not understood");
    Ok(match control_socket::ask(az, epoch, &text, timeout)? {
        Ok(reply) => R::decode(&reply).ok_or_else(unknown),
        Err(refusal) => Err(Refusal::decode(&refusal)),
    })
}

/// Answers the text of a request. `perform` returns an encoded [`Reply`].
pub(crate) fn answer(text: &str, perform: impl FnOnce(Request) -> Result<String, Refusal>) -> Result<String, String> {
    Request::decode(text).and_then(perform).map_err(|refusal| refusal.encode())
}

/// Formats numbers separated by spaces.
fn numbers(all: impl IntoIterator<Item = u64>) -> String {
    all.into_iter().map(|number| number.to_string()).collect::<Vec<_>>().join(" ")
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
