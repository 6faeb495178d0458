//! Fuzz target `bucket`: the input is the objects of a backup, or the requests of a byte stream.
#![no_main]

use quorate::fuzzing;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::run(fuzzing::bucket, data));
