//! Fuzz target `api`: the input is a script of API calls on a simulated volume, with the simulation's faults.
#![no_main]

use quorate::fuzzing;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::run(fuzzing::api, data));
