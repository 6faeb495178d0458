//! Fuzz target `damaged_journal`: the input fills a store's journals, and damages them.
#![no_main]

use quorate::fuzzing;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::run(fuzzing::damaged_journal, data));
