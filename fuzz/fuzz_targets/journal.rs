//! Fuzz target `journal`: the input is the entries of a store's journals.
#![no_main]

use quorate::fuzzing;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::run(fuzzing::journal, data));
