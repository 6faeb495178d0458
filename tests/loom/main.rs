//! The program of loom's models. It includes the modelled files of the library by path, with loom's locks and atomics.
//!
//!     RUSTFLAGS="--cfg quorate_loom" LOOM_MAX_PREEMPTIONS=3 cargo test --release --test loom models
#![cfg(quorate_loom)]
#![allow(dead_code, unused_imports, unused_macros, reason = "the models use only a part of each file")]

mod models;
mod sync;

#[path = "../../src/base"]
mod base {
    pub(crate) use crate::sync;
    pub(crate) mod bugs;
    pub(crate) mod lsn;
}

#[path = "../../src/engine"]
mod engine {
    pub(crate) mod log;

    pub(crate) mod format {
        pub(crate) mod chain_steps;
        pub(crate) mod crc_of_zeros;
        pub(crate) mod group;
        pub(crate) mod patch;
        pub(crate) mod record;
        pub(crate) mod sealed;
    }

    pub(crate) mod page {
        pub(crate) mod entry_cache;
    }

    pub(crate) mod quorum {
        pub(crate) mod closed_group;
    }

    pub(crate) mod slot {
        pub(crate) mod submit_queue;
    }

    pub(crate) mod writer {
        pub(crate) mod tickets;
        pub(crate) mod wake;
    }
}
