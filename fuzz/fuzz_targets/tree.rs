//! Fuzz target `tree`: the input is a script of changes to a tree of small pages.
#![no_main]

use quorate::fuzzing;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::run(fuzzing::tree, data));
