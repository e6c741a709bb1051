//! A server process on a simulated machine. It implements the environment that `coracle_raft::runtime` exposes.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use coracle_raft::runtime::files::FileSystem;
use coracle_raft::runtime::files::sim::SimDisk;
use coracle_raft::runtime::{self, Connection, SimulatedConnections, SimulatedProcess};
use coracle_raft::types::Entry;
use coracle_store::testing::injected_bug;
use coracle_store::{FeatureLevel, InjectedBug, Reply, Store, Timestamp};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::World;
use crate::rng::SeededRng;
use crate::trace;

/// The true wall-clock time at the start of a run: January 1, 2027.
pub const START_TIME: Timestamp = Timestamp(1_798_761_600_000);

/// A machine's hardware and configuration, which faults modify.
pub struct Host {
    pub name: String,
    pub address: Cell<IpAddr>,
    pub disk: RefCell<SimDisk>,
    /// The longest that a piece of work of the disk takes, in milliseconds.
    pub disk_millis: u64,
    /// No disk operation completes before this time.
    pub disk_stalls: Cell<Instant>,
    /// How much longer each piece of work takes, and until when.
    pub disk_slowdown: Cell<(Duration, Instant)>,
    /// How far the wall clock is ahead, in milliseconds.
    pub clock_ahead: Cell<i64>,
    /// The highest level that the installed build knows.
    pub build: Cell<FeatureLevel>,
}

impl Host {
    /// Makes each piece of disk work take `each` longer, for the time `lasts`.
    pub fn slow_down_disk(&self, each: Duration, lasts: Duration) {
        self.disk_slowdown.set((each, Instant::now() + lasts));
    }

    pub fn stall_disk(&self, lasts: Duration) {
        self.disk_stalls.update(|until| until.max(Instant::now() + lasts));
    }
}

/// One simulated server process, from its start to its death.
pub struct Process {
    pub host: Rc<Host>,
    pub disk: SimDisk,
    own: Weak<Self>,
    world: Rc<World>,
    build: FeatureLevel,
    rng: SeededRng,
    pauses: Cell<u32>,
    /// Tasks that became ready during a pause.
    held_back: RefCell<Vec<Waker>>,
    is_dead: Cell<bool>,
}

thread_local! {
    static CURRENT: RefCell<Option<Rc<Process>>> = const { RefCell::new(None) };
}

impl Process {
    pub fn new(world: Rc<World>, host: Rc<Host>, rng: SeededRng) -> Rc<Self> {
        let disk = host.disk.borrow().clone();
        let build = host.build.get();
        let (pauses, held_back, is_dead) = Default::default();
        Rc::new_cyclic(|own| Self {
            host,
            disk,
            own: own.clone(),
            world,
            build,
            rng,
            pauses,
            held_back,
            is_dead,
        })
    }

    /// The process whose task is running.
    pub fn current() -> Option<Rc<Self>> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Runs `work` in the context of `process`, or outside any process.
    pub(super) fn inside(process: Option<&Rc<Self>>, work: impl FnOnce()) {
        let enter = |process: Option<Rc<Self>>| {
            injected_bug::switch_on(process.as_ref().and_then(|process| process.bug()));
            let _ = runtime::enter(process.clone().map(|process| process as _));
            CURRENT.replace(process)
        };
        let before = enter(process.cloned());
        work();
        enter(before);
    }

    /// An older build has no newer rules that it could apply.
    fn bug(&self) -> Option<InjectedBug> {
        self.world
            .bug
            .filter(|bug| *bug != InjectedBug::RuleOfAnotherLevel || self.build == FeatureLevel::NEWEST)
    }

    /// Start a task of this process. It has no result if the process dies first.
    pub fn run<T: 'static>(&self, work: impl Future<Output = T> + 'static) -> oneshot::Receiver<T> {
        let (done, result) = oneshot::channel();
        if !self.is_dead() {
            self.world.scheduler.spawn(self.own.upgrade(), work.map(|output| drop(done.send(output))));
        }
        result
    }

    /// `kill -9`. What its tasks do as they are dropped reaches no disk.
    pub fn kill(&self) {
        if !self.is_dead.replace(true) {
            self.disk.crash();
            self.world
                .scheduler
                .end(|owner| owner.is_some_and(|owner| std::ptr::eq(&raw const **owner, self)));
        }
    }

    pub fn is_dead(&self) -> bool {
        self.is_dead.get()
    }

    /// SIGSTOP, and SIGCONT after a while.
    pub async fn pause(&self, time: Duration) {
        self.pauses.update(|pauses| pauses + 1);
        tokio::time::sleep(time).await;
        self.pauses.update(|pauses| pauses - 1);
        self.held_back.take().into_iter().for_each(Waker::wake);
    }

    /// Returns whether the process is paused. If so, `task` is woken when the pause ends.
    pub(super) fn holds_back(&self, task: &Waker) -> bool {
        let is_paused = self.pauses.get() > 0;
        if is_paused {
            self.held_back.borrow_mut().push(task.clone());
        }
        is_paused
    }
}

impl SimulatedProcess for Process {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.world.scheduler.spawn(self.own.upgrade(), task);
    }

    fn random(&self) -> u64 {
        self.rng.any()
    }

    fn wall_clock(&self) -> Timestamp {
        let passed = u64::try_from(trace::now().as_millis()).expect("runs are short");
        Timestamp((START_TIME.0 + passed).saturating_add_signed(self.host.clock_ahead.get()))
    }

    fn files(&self) -> Arc<dyn FileSystem> {
        Arc::new(self.disk.clone())
    }

    fn disk_time(&self) -> Duration {
        let now = Instant::now();
        let (slowdown, until) = self.host.disk_slowdown.get();
        (self.host.disk_stalls.get() - now).max(slowdown.min(until - now))
            + self.rng.millis(0..=self.host.disk_millis)
    }

    fn is_disk_stalled(&self) -> bool {
        Instant::now() < self.host.disk_stalls.get()
    }

    fn listen(&self, address: SocketAddr) -> io::Result<SimulatedConnections> {
        self.world.network.listen(address)
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Connection>> {
        self.world.network.clone().connect(self.host.address.get(), address).boxed()
    }

    fn newest_level(&self) -> FeatureLevel {
        self.build
    }

    fn applied(&self, entry: &Entry, reply: &Reply, store: &Store) {
        if let Err(violation) =
            self.world.ledger.borrow_mut().record_applied(&self.host.name, entry, reply, store)
        {
            trace::report_violation(violation);
        }
    }
}
