//! Fuzz target `fragments`: the input is the contents of a small stripe, and damage to its cells.
#![no_main]

use quorate::fuzzing;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::run(fuzzing::fragments, data));
