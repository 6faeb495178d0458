//! Fuzz target `journal`: the input is the entries of journals, and damage to their pages and to the catalogue.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate::fuzzing::journal(data));
