//! Fuzz target `fragment_bytes`: the input is one fragment of cold log.
#![no_main]

use quorate::fuzzing;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::run(fuzzing::fragment_bytes, data));
