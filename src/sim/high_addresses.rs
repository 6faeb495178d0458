//! Tests of logs that begin at high addresses, up to the last ones that there are.

use crate::base::lsn::{Lsn, format};
use crate::engine::writer::append::prepare::AppendError;
use crate::error::WriteError;
use crate::sim::run::{HIGH_ADDRESSES, PG, Sim};
use crate::sim::{Mode, Simulation};
use crate::volume::mtr::Mtr;

const BLOCK: u64 = 4096;

#[test]
#[ignore = "slow: .ci/tests runs it"]
fn no_check_fails_around_any_high_address() {
    for (i, border) in HIGH_ADDRESSES.into_iter().enumerate() {
        // The log crosses the border, begins just below, at or above it, or its first epoch ends below it.
        for (j, begin) in [border - 40 * BLOCK, border - BLOCK, border, border + BLOCK, border - format::LAL - BLOCK]
            .into_iter()
            .enumerate()
        {
            let seed = 40 + (i * 8 + j) as u64;
            for mode in [Mode::Atlas, Mode::Beyond] {
                if let Err(f) = Simulation::new(seed).begin_at(begin).steps(250).mode(mode).run() {
                    panic!("seed {seed}, with a log that begins at {begin}: {}", f.what);
                }
            }
        }
    }
}

#[test]
fn a_run_at_a_high_address_has_the_same_events_as_at_a_low_one() {
    // In about a quarter of the seeds some event depends on the addresses. This is one of the others.
    let low = Simulation::new(10).begin_at(PG - 32 * BLOCK).steps(300).run().unwrap();
    for border in [1 << 46, 1 << 63] {
        let high = Simulation::new(10).begin_at(border - 32 * BLOCK).steps(300).run().unwrap();
        assert_eq!(high.counts, low.counts, "{border}");
        assert_ne!(high.hash, low.hash, "the hash covers addresses");
    }
}

#[test]
fn users_get_no_address_above_the_log_end() {
    let sim = Sim::new(&Simulation::new(3).begin_at(format::LOG_END - 64 * BLOCK));
    sim.create().unwrap();
    let mut commits = 0;
    let refused = loop {
        match commit(&sim) {
            Ok(()) => commits += 1,
            Err(e) => break e,
        }
        assert!(commits < 10_000);
    };
    assert!(commits > 300 && matches!(refused, WriteError::VolumeFull { .. }), "{commits} {refused:?}");
    let tail = sim.running[0].borrow().as_ref().unwrap().shared.log_buffer.tail();
    assert!(tail <= Lsn(format::LOG_END), "{tail}");

    for begin in [format::LOG_END, format::LOG_END + PG] {
        let sim = Sim::new(&Simulation::new(3).begin_at(begin));
        assert!(sim.create().is_err_and(|e| e.contains("Full")), "{begin}");
    }
}

#[test]
fn a_full_volume_opens_until_no_address_is_left_for_its_checkpoints() {
    let last = format::NUMBER_LIMIT - (1 << 40);
    for (begin, opens) in [(last - 4 * PG, true), (last - PG, false)] {
        let sim = Sim::new(&Simulation::new(3).begin_at(begin));
        assert!(
            sim.create().is_err_and(|e| e.contains("Full")),
            "users get no address here, not even for the root page"
        );
        sim.kill_one(0);
        match sim.attempt(false) {
            Ok(Ok((opened, _))) => assert!(opens && opened.begin > Lsn(begin), "{}", opened.begin),
            Ok(Err(e)) => panic!("{e}"),
            // The simulator reports each refused open, because it expects room for the next epoch.
            Err(what) => assert!(!opens && what.contains("used up its addresses"), "{what}"),
        }
    }
}

fn commit(sim: &Sim) -> Result<(), WriteError> {
    let running = sim.running[0].borrow();
    let shared = &running.as_ref().expect("a writer").shared;
    let mut mtr = Mtr::new(shared.clone());
    mtr.patch(crate::PageId::ROOT, 0, b"more");
    let prepared = match shared.prepare(mtr.content()?) {
        Ok(prepared) => prepared,
        Err(AppendError::Wrong(e)) => return Err(e),
        Err(AppendError::Full) => return Err(shared.replication.volume_full(shared.log_buffer.tail())),
        Err(e) => panic!("{e:?}"),
    };
    shared.finish(prepared);
    Ok(())
}
