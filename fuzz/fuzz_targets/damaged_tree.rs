//! Fuzz target `damaged_tree`: the input makes a tree of small pages, and damages it.
#![no_main]

use quorate::fuzzing;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::run(fuzzing::damaged_tree, data));
