//! The power supply of the machine on which a family of volumes runs.

use crate::base::locks::Mutex;

/// The calls that change something durable, and so are the moments at which a crash can come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DurableCall {
    Make,
    Rename,
    Remove,
    Sync,
    /// A log write lands on one slot, or a slot's worker does a job.
    Slot,
}

/// When the machine stops.
#[derive(Clone, Copy, Debug)]
pub struct PowerCutPoint {
    /// None if all kinds count.
    pub kind: Option<DurableCall>,
    /// The number of calls that still succeed.
    pub after: usize,
}

#[derive(Default)]
pub struct Power(Mutex<PowerState>);

#[derive(Default)]
struct PowerState {
    cut: Option<PowerCutPoint>,
    is_off: bool,
}

impl Power {
    /// Switches the power on, until `cut`.
    pub fn switch_on(&self, cut: Option<PowerCutPoint>) {
        *self.0.lock() = PowerState { cut, is_off: false };
    }

    pub fn is_off(&self) -> bool {
        self.0.lock().is_off
    }

    /// Counts a call that is about to be made. False if the power is off by then.
    pub fn allows(&self, call: DurableCall) -> bool {
        let state = &mut *self.0.lock();
        if let Some(cut) = state.cut.as_mut().filter(|cut| cut.kind.is_none_or(|kind| kind == call)) {
            state.is_off |= cut.after == 0;
            cut.after = cut.after.saturating_sub(1);
        }
        !state.is_off
    }
}
