//! Fuzz target `fragments`: the input is a fragment, and also a stripe's contents and damage to its cells.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate::fuzzing::fragments(data));
