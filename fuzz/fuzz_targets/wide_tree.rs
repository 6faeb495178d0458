//! Fuzz target `wide_tree`: the input makes a tree of pages of the real sizes, and damages it.
#![no_main]

use quorate::fuzzing;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzzing::run(fuzzing::wide_tree, data));
