//! Runs real threads one at a time, in an order that a seed decides, on a virtual clock. The unit tests use this file.
//!
//! A seccomp filter sends every system call that can block to a supervisor, and the calling thread waits for its answer. The
//! supervisor answers one thread whose wait is over, and then waits for that thread's next call. If no wait is over, it moves
//! the clock to the next deadline. It also supplies all random bytes. So the code under test needs no hooks, and a minute of
//! timeouts passes in milliseconds. Threads switch only where they block: data races are left to loom.
//!
//! The clock belongs to the whole process, so a process can call [`run`] once, and must run nothing else.
#![allow(unsafe_code, reason = "the standard library has no seccomp")]

use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::sync::atomic::{AtomicI32, AtomicU32, AtomicU64, Ordering::SeqCst};

const SECOND: u64 = 1_000_000_000;
/// All clocks begin here. As a date, it lies in January 2027.
const START: u64 = 1_800_000_000 * SECOND;
/// The nanoseconds that pass with each switch of threads, and with each read of a clock.
const SWITCH_TIME: u64 = 5000;
const READ_TIME: u64 = 100;
/// The real seconds after which a thread counts as blocked in a call that the filter does not know.
const RUN_MAX: u32 = 120;

/// The virtual time in nanoseconds, or 0 in a process without a supervisor.
static NOW: AtomicU64 = AtomicU64::new(0);

#[cfg(target_arch = "x86_64")]
const SYS_POLL: libc::c_long = libc::SYS_poll;
#[cfg(not(target_arch = "x86_64"))]
const SYS_POLL: libc::c_long = libc::SYS_ppoll;

const SUPERVISED: [libc::c_long; 14] = [
    libc::SYS_futex,
    libc::SYS_clock_nanosleep,
    libc::SYS_nanosleep,
    libc::SYS_sched_yield,
    libc::SYS_ppoll,
    SYS_POLL,
    libc::SYS_recvfrom,
    libc::SYS_recvmsg,
    libc::SYS_accept4,
    libc::SYS_getrandom,
    libc::SYS_clone,
    libc::SYS_clone3,
    // Each new thread makes this call before it runs any of our code.
    libc::SYS_set_robust_list,
    libc::SYS_exit,
];

/// Replaces the C library's function, which makes no system call that a filter could see.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    if NOW.load(SeqCst) == 0 {
        // SAFETY: the caller gives a place for the result.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as _;
    }
    let now = NOW.fetch_add(READ_TIME, SeqCst);
    // SAFETY: as above.
    unsafe { time.write(libc::timespec { tv_sec: (now / SECOND) as _, tv_nsec: (now % SECOND) as _ }) };
    0
}

/// Gives a process the same addresses in each run, because some hash tables take their seeds from addresses.
pub fn fix_addresses(command: &mut std::process::Command) {
    // SAFETY: the closure makes one system call, and allocates nothing.
    unsafe {
        command.pre_exec(|| {
            libc::personality(libc::ADDR_NO_RANDOMIZE as _);
            Ok(())
        })
    };
}

/// Runs `work` and all threads that it starts, and exits with its result.
pub fn run(mut random: impl FnMut() -> u64, work: impl FnOnce() -> i32 + Send + 'static) -> ! {
    static LISTENER: AtomicI32 = AtomicI32::new(-1);
    NOW.store(START, SeqCst);
    let mut arrived = Vec::with_capacity(2);
    let first = std::thread::spawn(|| {
        LISTENER.store(install_filter(), SeqCst);
        std::thread::yield_now();
        std::process::exit(std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).unwrap_or(101))
    });
    while LISTENER.load(SeqCst) < 0 {
        assert!(!first.is_finished());
        std::thread::yield_now();
    }
    // SAFETY: nothing else owns the descriptor.
    let listener = unsafe { OwnedFd::from_raw_fd(LISTENER.load(SeqCst)) };
    let mut waiting: Vec<Call> = Vec::new();
    let mut running = 1;
    let mut last = 0;
    loop {
        // Nothing is allocated while a thread runs, because contention for the allocator would differ between runs.
        arrived.extend((0..running).map(|_| receive(&listener)));
        arrived.sort_by_key(|call| call.pid != last);
        waiting.extend(arrived.drain(..).map(Call::new));
        let next = choose(&mut waiting, random());
        if next.number == libc::SYS_futex && next.futex_operation() == libc::FUTEX_WAKE {
            // Shared memory has several addresses, so all its sleepers wake up.
            waiting.iter_mut().filter(|call| call.is_shared_futex()).for_each(|call| call.deadline = 0);
        }
        last = next.thread;
        running = next.resume(&listener, &mut random);
    }
}

/// Takes a call whose wait is over, and lets time pass until there is one.
fn choose(waiting: &mut Vec<Call>, random: u64) -> Call {
    let mut now = NOW.load(SeqCst) + SWITCH_TIME;
    let mut ready = Vec::from_iter((0..waiting.len()).filter(|at| waiting[*at].is_ready(now)));
    // Asking the descriptors takes system calls.
    if ready.is_empty() || random.is_multiple_of(16) {
        ready.extend((0..waiting.len()).filter(|at| waiting[*at].has_input()));
    }
    if ready.is_empty() {
        now = waiting.iter().map(|call| call.deadline).min().unwrap_or(u64::MAX);
        assert!(now < u64::MAX, "all threads wait for each other");
        ready.extend((0..waiting.len()).filter(|at| waiting[*at].deadline <= now));
    }
    NOW.store(now, SeqCst);
    waiting.remove(ready[(random >> 8) as usize % ready.len()])
}

/// A system call whose thread waits for the supervisor. So the memory to which its arguments point stays valid.
struct Call {
    id: u64,
    thread: u32,
    number: libc::c_long,
    args: [u64; 6],
    deadline: u64,
}

impl Call {
    fn new(call: libc::seccomp_notif) -> Call {
        let mut call =
            Call { id: call.id, thread: call.pid, number: call.data.nr.into(), args: call.data.args, deadline: 0 };
        let now = NOW.load(SeqCst);
        let after = |start: u64, argument: usize| {
            // SAFETY: see `Call`.
            let time = unsafe { (call.args[argument] as *const libc::timespec).as_ref() };
            let nanos =
                time.map(|time| (time.tv_sec as u64).saturating_mul(SECOND).saturating_add(time.tv_nsec as u64));
            start.saturating_add(nanos.unwrap_or(u64::MAX))
        };
        call.deadline = match call.number {
            libc::SYS_futex if call.futex_operation() == libc::FUTEX_WAIT => after(now, 3),
            libc::SYS_futex if call.futex_operation() == libc::FUTEX_WAIT_BITSET => after(0, 3),
            libc::SYS_clock_nanosleep if call.args[1] as i32 == libc::TIMER_ABSTIME => after(0, 2),
            libc::SYS_clock_nanosleep | libc::SYS_ppoll => after(now, 2),
            libc::SYS_nanosleep => after(now, 0),
            number if number == SYS_POLL => {
                u64::try_from(call.args[2] as i32).map_or(u64::MAX, |millis| now + millis * 1_000_000)
            }
            libc::SYS_recvfrom if call.blocks(call.args[3]) => u64::MAX,
            libc::SYS_recvmsg if call.blocks(call.args[2]) => u64::MAX,
            libc::SYS_accept4 if call.blocks(0) => u64::MAX,
            _ => 0,
        };
        call
    }

    fn blocks(&self, flags: u64) -> bool {
        // SAFETY: the call only reads the descriptor's flags.
        let mode = unsafe { libc::fcntl(self.args[0] as _, libc::F_GETFL) };
        mode & libc::O_NONBLOCK == 0 && flags as i32 & libc::MSG_DONTWAIT == 0
    }

    fn futex_operation(&self) -> i32 {
        self.args[1] as i32 & libc::FUTEX_CMD_MASK
    }

    fn is_shared_futex(&self) -> bool {
        self.number == libc::SYS_futex && self.args[1] as i32 == libc::FUTEX_WAIT
    }

    fn is_poll(&self) -> bool {
        [libc::SYS_ppoll, SYS_POLL].contains(&self.number)
    }

    /// A thread changes a private futex before it wakes the sleepers, so the filter need not report those wake-ups.
    fn has_new_value(&self) -> bool {
        // SAFETY: see `Call`.
        unsafe { AtomicU32::from_ptr(self.args[0] as _).load(SeqCst) != self.args[2] as u32 }
    }

    fn is_ready(&self, now: u64) -> bool {
        self.deadline <= now || self.number == libc::SYS_futex && self.has_new_value()
    }

    fn poll(&self) -> i32 {
        // SAFETY: see `Call`.
        unsafe { libc::poll(self.args[0] as _, self.args[1] as _, 0) }
    }

    fn has_input(&self) -> bool {
        match self.number {
            libc::SYS_recvfrom | libc::SYS_recvmsg | libc::SYS_accept4 => is_readable(self.args[0] as _),
            _ => self.is_poll() && self.poll() > 0,
        }
    }

    /// Answers the call. Returns the number of threads that run now.
    fn resume(&self, listener: &OwnedFd, random: &mut impl FnMut() -> u64) -> usize {
        let mut answer = libc::seccomp_notif_resp { id: self.id, val: 0, error: 0, flags: 0 };
        match self.number {
            libc::SYS_futex if self.deadline > 0 && !self.has_new_value() => answer.error = -libc::ETIMEDOUT,
            libc::SYS_futex | libc::SYS_clock_nanosleep | libc::SYS_nanosleep | libc::SYS_sched_yield => (),
            libc::SYS_getrandom => {
                for offset in 0..self.args[1] {
                    // SAFETY: see `Call`.
                    unsafe { ((self.args[0] + offset) as *mut u8).write(random() as u8) };
                }
                answer.val = self.args[1] as _;
            }
            _ if self.is_poll() => answer.val = self.poll().into(),
            _ => answer.flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32,
        }
        // SAFETY: the kernel reads the structure during the call.
        unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut answer) };
        match self.number {
            libc::SYS_clone | libc::SYS_clone3 => 2,
            libc::SYS_exit => {
                // SAFETY: signal 0 only asks whether the thread still exists.
                while unsafe { libc::syscall(libc::SYS_tgkill, libc::getpid(), self.thread, 0) } == 0 {
                    std::thread::yield_now();
                }
                0
            }
            _ => 1,
        }
    }
}

fn is_readable(fd: i32) -> bool {
    let mut one = libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
    // SAFETY: the kernel uses the structure during the call.
    unsafe { libc::poll(&raw mut one, 1, 0) > 0 }
}

fn receive(listener: &OwnedFd) -> libc::seccomp_notif {
    // SAFETY: the structure has only integers, and the kernel fills it during the call. The alarm ends the process.
    unsafe {
        libc::alarm(RUN_MAX);
        let mut call: libc::seccomp_notif = std::mem::zeroed();
        assert_eq!(libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call), 0);
        call
    }
}

/// Filters this thread and those that it starts. Returns the supervisor's descriptor.
fn install_filter() -> i32 {
    /// The request that keeps a thread and the supervisor on one processor. Kernels before 6.6 refuse it.
    const SET_FLAGS: libc::Ioctl = 0x4008_2104;
    const SECOND_ARGUMENT: u32 = 24;
    let instruction = |code: u32, jf, k| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let load = |offset| instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, offset);
    let skip_unless = |value: libc::c_long, count| instruction(libc::BPF_JMP | libc::BPF_JEQ, count, value as u32);
    let end = |action| instruction(libc::BPF_RET, 0, action);
    let mut program = vec![load(0), skip_unless(libc::SYS_futex, 3), load(SECOND_ARGUMENT)];
    let private_wake = libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG;
    program.extend([skip_unless(private_wake.into(), 1), end(libc::SECCOMP_RET_ALLOW), load(0)]);
    // The kernel completes the work of a ring in its own time. Flushes matter only in a power cut.
    for (number, error) in [
        (libc::SYS_io_uring_setup, libc::ENOSYS),
        (libc::SYS_fsync, 0),
        (libc::SYS_fdatasync, 0),
        // This call can flush, too. Without it, the library writes and then calls `fdatasync`.
        (libc::SYS_pwritev2, libc::ENOSYS),
    ] {
        program.extend([skip_unless(number, 1), end(libc::SECCOMP_RET_ERRNO | error as u32)]);
    }
    program.extend(SUPERVISED.iter().flat_map(|number| [skip_unless(*number, 1), end(libc::SECCOMP_RET_USER_NOTIF)]));
    program.push(end(libc::SECCOMP_RET_ALLOW));
    let program = libc::sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
    // SAFETY: the kernel reads the program during the call.
    unsafe {
        assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1u64, 0u64, 0u64, 0u64), 0);
        let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER;
        let listener =
            libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program) as i32;
        assert!(listener >= 0, "seccomp: {}", std::io::Error::last_os_error());
        libc::ioctl(listener, SET_FLAGS, 1u64);
        listener
    }
}
