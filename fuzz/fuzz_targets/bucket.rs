//! Fuzz target `bucket`: the input is the objects of a backup, or the requests of a byte stream.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate::fuzzing::bucket(data));
