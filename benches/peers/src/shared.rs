//! The files that this program shares with `quorate bench`, so that both have the same floor and the same statistics.
#![allow(dead_code, reason = "`quorate bench` uses the rest")]

#[path = "../../../src/bin/quorate/dev/bench/floor/group_commit.rs"]
pub mod group_commit;
#[path = "../../../src/bin/quorate/dev/bench/floor/log.rs"]
pub mod log;
#[path = "../../../src/bin/quorate/dev/statistics.rs"]
pub mod statistics;
#[path = "../../../src/bin/quorate/dev/tied_child.rs"]
pub mod tied_child;
#[path = "../../../src/bin/quorate/dev/bench/floor/uring.rs"]
pub mod uring;
