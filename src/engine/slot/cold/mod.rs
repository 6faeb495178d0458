//! Stores cold log as Reed-Solomon fragments: codes it, swaps fragments in for copies, and rebuilds them. The rules K1
//! to K13 are on the protocol page.
//!
//! Each 8 MiB stripe is coded separately into six fragments, one per slot. Any k of them restore the stripe, where k is
//! 2 or 3. Every good slot holds either a full copy of a stripe or its own fragment, so any three slots can supply the
//! stripe, even halfway through a swap. No list of coded stripes is needed: the holes in a slot's files show which form
//! it has (`stripe_forms`). Addresses do not change, so neither do the page table and past states.
//!
//! `coder` takes one stripe at a time through a swap. The stripe must lie below the redo point (K5), no slot may have a
//! gap in it (K4), and no earlier writer may be alive (K6).
//!
//! 1. `search` reads as few slots as possible, and `assembly` puts the stripe together. A stripe's first fragment is
//!    built only from valid groups that match in two AZs (K1), and never from a partly freed stripe (K11).
//! 2. After a clear fence check, the two slots of one AZ write their fragments and flush them (`jobs`). Fragments have
//!    their own files, so a torn write cannot damage a copy (K2).
//! 3. Each slot reads its fragment back, and compares it with a second encoding. Only then does it punch its copy (K3).
//! 4. The other two AZs follow, one at a time (K7).
//!
//! A crash leaves each slot with the copy, the fragment or both, and the swap is simply repeated. That is safe because
//! a fragment is a deterministic function of the log (K1), so every process writes the same bytes. Converting back to
//! copies is the same swap in reverse (K13).
//!
//! Repair puts the stripe together from any fragments and copies, verifies its groups, and encodes it again. This needs
//! no encryption key. A slot that has either form intact keeps it. Any other slot gets the cells that it lacks, or the
//! groups if no fragment can be built. Valid cells that differ are left unchanged (K10).
//!
//! `search` and `coder` only hand out jobs, so a writer and a standby run the same steps. `repair::coding` chooses the
//! next stripe, and `format::stripe` defines a fragment's bytes.

pub(crate) mod assembly;
pub(crate) mod coder;
pub(crate) mod jobs;
pub(crate) mod search;
pub(crate) mod stripe_forms;
