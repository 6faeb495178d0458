//! Fuzz target `superblock`: the input is one superblock.
#![no_main]

use quorate::fuzzing;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::run(fuzzing::superblock, data));
