//! Takes the steps of a plan on a real volume, and tells the witness of each acknowledgement.

use super::Outcome;
use super::contents::{Contents, whole_commits};
use super::plan::{FIRST, Plan, SEGMENT, STRIPE, Step};
use super::server::Witness;
use crate::common::{PATIENCE, let_time_pass};
use quorate::Volume;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The three AZ directories on the disks that are mounted below `at`.
pub fn azs(at: &Path, plan: &Plan) -> [PathBuf; 3] {
    [0, 1, 2].map(|az| at.join(format!("{}/az-{az}", az % plan.disks)))
}

struct Client<'a> {
    number: usize,
    commits: u64,
    in_flight: u64,
    witness: &'a Witness,
}

impl Client<'_> {
    /// Returns the end of the last commit in the log.
    fn commit(&mut self, contents: &Contents, count: u64, is_large: fn(u64) -> bool) -> Outcome<u64> {
        let mut end = 0;
        for left in (0..count).rev() {
            self.commits += 1;
            let waits = left.is_multiple_of(self.in_flight);
            end = contents.commit(self.number, self.commits, is_large(self.commits), waits)?;
            if waits {
                self.witness.acknowledged(self.number, self.commits);
            }
        }
        Ok(end)
    }

    fn take(&mut self, step: Step, contents: &Contents) -> Outcome {
        match step {
            Step::Small(count) => drop(self.commit(contents, count, |_| false)?),
            // The last commit of each call is waited for.
            Step::Lone(count) if self.number == 0 => {
                (0..count).try_for_each(|_| self.commit(contents, 1, |_| false).map(drop))?
            }
            Step::Lone(_) => (),
            Step::Mixed(count) => drop(self.commit(contents, count, |n| n.is_multiple_of(8))?),
            Step::FillSegment => while self.commit(contents, 1, |_| true)? % SEGMENT < SEGMENT - (768 << 10) {},
            Step::FillStripe => while self.commit(contents, 1, |_| true)? < STRIPE {},
            Step::Recode(form) => {
                contents.volume().set_cold(form)?;
                contents.volume().wait_cold(PATIENCE)?.then_some(()).ok_or("coding has not ended")?;
            }
            Step::Pause(millis) => let_time_pass(Duration::from_millis(millis)),
            Step::Compact if contents.volume().compact(PATIENCE) => (),
            Step::Compact => return Err("compact has not ended".into()),
            Step::Reopen => unreachable!("no step of a single client"),
        }
        Ok(())
    }
}

/// Creates the volume if the disks are blank. Leaves it open at the end.
pub fn run(at: &Path, plan: &Plan, steps: &[Step]) -> Outcome {
    let witness = Witness::at(&at.join("served"));
    let azs = azs(at, plan);
    let open = || Contents::of(Volume::open(azs.clone(), &plan.options())?, plan.tables);
    let mut contents = if azs[0].exists() {
        open()?
    } else {
        for az in &azs {
            std::fs::create_dir(az)?;
            std::fs::File::open(az.parent().unwrap())?.sync_all()?;
        }
        let volume = Volume::create(azs.clone(), &plan.options())?;
        let health = volume.own_health();
        if plan.small_blocks && health.azs[0].file_system == "ext4" && health.block_size != 512 {
            return Err(format!("no small blocks: {:?}", health.azs).into());
        }
        Contents::new(volume, plan.tables)?
    };
    // All that an open shows is promised from then on, also commits that were never acknowledged before.
    contents.volume().sync().wait()?;
    let found = whole_commits(contents.volume().view(), plan.tables)?;
    let client =
        |number: usize| Client { number, commits: found[number], in_flight: plan.in_flight, witness: &witness };
    let mut clients: Vec<Client> = (0..plan.clients).map(client).collect();
    clients.iter().for_each(|client| witness.acknowledged(client.number, client.commits));
    for step in FIRST.iter().chain(steps) {
        if let Step::Reopen = step {
            contents.close()?;
            contents = open()?;
            witness.acknowledged(0, clients[0].commits);
            continue;
        }
        std::thread::scope(|scope| {
            let threads: Vec<_> =
                clients.iter_mut().map(|client| scope.spawn(|| client.take(*step, &contents))).collect();
            threads.into_iter().try_for_each(|thread| thread.join().unwrap())
        })?;
    }
    std::mem::forget(contents);
    Ok(())
}
