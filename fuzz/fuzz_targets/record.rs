//! Fuzz target `record`: the input is one group of the log, or one record.
#![no_main]

use quorate::fuzzing;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::run(fuzzing::record, data));
