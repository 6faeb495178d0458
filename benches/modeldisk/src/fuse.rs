//! The few messages of FUSE 7.31 that a loop device needs, as `linux/fuse.h` lays them out on a little-endian machine.

use rustix::io::Errno;
use std::fs::File;
use std::io::{self, IoSlice};

pub const ROOT: u64 = 1;
const WRITE_MAX: u32 = 1 << 20;
pub const REQUEST_MAX: usize = WRITE_MAX as usize + 4096;
/// How long the kernel may cache names and attributes.
const VALID_SECONDS: u64 = 1 << 20;

pub enum Call<'a> {
    Init,
    Lookup(&'a [u8]),
    Attributes,
    Statistics,
    Open,
    Read { at: usize, len: u32 },
    Write { at: usize, bytes: &'a [u8] },
    Flush,
    NeedsNoReply,
    Unsupported,
}

pub struct Request<'a> {
    pub id: u64,
    pub node: u64,
    pub call: Call<'a>,
}

pub type Reply = Result<Vec<u8>, Errno>;

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().rfold(0, |high, &byte| high << 8 | u64::from(byte))
}

pub fn parse(message: &[u8]) -> Request<'_> {
    let (header, body) = message.split_at(40);
    let call = match number(&header[4..8]) {
        1 => Call::Lookup(&body[..body.len() - 1]),
        3 => Call::Attributes,
        14 => Call::Open,
        15 => Call::Read { at: number(&body[8..16]) as usize, len: number(&body[16..20]) as u32 },
        16 => Call::Write { at: number(&body[8..16]) as usize, bytes: &body[40..] },
        17 => Call::Statistics,
        20 => Call::Flush,
        26 => Call::Init,
        // FORGET, INTERRUPT and BATCH_FORGET.
        2 | 36 | 42 => Call::NeedsNoReply,
        _ => Call::Unsupported,
    };
    Request { id: number(&header[8..16]), node: number(&header[16..24]), call }
}

/// Each structure has fields of 64 bits, and then fields of 32.
fn fields(long: &[u64], short: &[u32]) -> Vec<u8> {
    long.iter().flat_map(|n| n.to_le_bytes()).chain(short.iter().flat_map(|n| n.to_le_bytes())).collect()
}

pub fn initialized() -> Vec<u8> {
    // ASYNC_READ, BIG_WRITES, ASYNC_DIO and MAX_PAGES.
    let flags = 1 | 1 << 5 | 1 << 15 | 1 << 22;
    // `max_background` and `congestion_threshold`.
    let queue = 4096 << 16 | 4096;
    fields(&[], &[7, 31, 0, flags, queue, WRITE_MAX, 1, WRITE_MAX / 4096])
}

fn inode(node: u64, size: usize) -> Vec<u8> {
    let mode = if node == ROOT { 0o40_700 } else { 0o100_600 };
    fields(&[node, size as u64, 0, 0, 0, 0], &[0, 0, 0, mode, 1, 0, 0, 0, 0, 0])
}

pub fn entry(node: u64, size: usize) -> Vec<u8> {
    [fields(&[node, 0, VALID_SECONDS, VALID_SECONDS], &[0, 0]), inode(node, size)].concat()
}

pub fn attributes(node: u64, size: usize) -> Vec<u8> {
    [fields(&[VALID_SECONDS], &[0, 0]), inode(node, size)].concat()
}

pub fn statistics() -> Vec<u8> {
    fields(&[0; 5], &[4096, 255, 4096, 0, 0, 0, 0, 0, 0, 0])
}

pub fn opened_for_direct_io() -> Vec<u8> {
    fields(&[0], &[1, 0])
}

pub fn written(len: usize) -> Vec<u8> {
    fields(&[], &[len as u32, 0])
}

pub fn send(device: &File, id: u64, reply: Reply) -> io::Result<()> {
    let (error, body) = match reply {
        Ok(body) => (0, body),
        Err(error) => (-error.raw_os_error(), Vec::new()),
    };
    let header = fields(&[], &[16 + body.len() as u32, error as u32]);
    match rustix::io::writev(device, &[IoSlice::new(&header), IoSlice::new(&id.to_le_bytes()), IoSlice::new(&body)]) {
        // The kernel drops its requests at an unmount.
        Ok(_) | Err(Errno::NOENT) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
