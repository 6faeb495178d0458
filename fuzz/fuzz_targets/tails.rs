//! Fuzz target `tails`: the input is damage to the files of a small volume.
#![no_main]

use quorate::fuzzing;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::run(fuzzing::tails, data));
