//! A machine that runs a node and restarts it when it exits, as systemd would.
//!
//! This replaces `server/process`. A node that exits or fails to start violates C14 unless an injected fault explains
//! it.

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::rc::{Rc, Weak};
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_app::App;
use coracle_app::resources::schedule;
use coracle_host::Config;
use coracle_raft::runtime::files::sim::{DataLoss, SimDisk};
use coracle_raft::storage::identity::NodeIdentity;
use coracle_raft::storage::member_key::MemberKey;
use coracle_raft::types::Member;
use coracle_raft::{EmptyNode, Node, NodeStatus, Options, StartMode, Timing};
use coracle_recipes::Recipes;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::archive::AllowedHoles;
use super::{Cluster, until};
use crate::trace;
use crate::verdict::Violation;
use crate::world::{Host, Process};

pub const DATA: &str = "/data";
const PEER_PORT: u16 = 7071;

/// A simulated host and the supervisor of its node.
pub struct Machine {
    /// The node's name. It equals the host's name unless the node runs on a copy of another node's directory.
    pub name: String,
    pub host: Rc<Host>,
    /// How the node starts, or `None` if it joins an existing cluster.
    pub start: Option<StartMode>,
    /// `--data`, from its next start on.
    pub directory: Cell<&'static str>,
    /// How much unsynced data is lost when the process next ends.
    pub loss: Cell<DataLoss>,
    /// `--hold-level`, from its next start on.
    pub holds_level: Cell<bool>,
    /// `--auto-replace`, from its next start on.
    pub replaces: Cell<bool>,
    /// `--heartbeat-interval` and `--election-timeout`, from its next start on.
    pub timing: Cell<Timing>,
    pub allowed_holes: AllowedHoles,
    /// The number of active faults that may cause the node to exit.
    excuses: Cell<u32>,
    /// Whether such a fault has affected the current process.
    is_excused: Cell<bool>,
    /// The number of active faults that prevent the node from starting.
    held_down: Cell<u32>,
    /// Whether the client port is open.
    listens: Cell<bool>,
    /// Why the node last exited on its own.
    last_exit: RefCell<String>,
    process: RefCell<Option<Rc<Process>>>,
    /// Owned by the process.
    serving: RefCell<Weak<(Node, App)>>,
}

pub fn member(name: &str, address: IpAddr) -> Member {
    Member::new(name, format!("{address}:{PEER_PORT}"), format!("http://{address}:7070"))
}

impl Machine {
    pub fn new(name: String, host: Host, start: Option<StartMode>) -> Self {
        let (holds_level, excuses, is_excused, held_down, listens, process, serving) = Default::default();
        let host = Rc::new(host);
        let loss = Cell::new(DataLoss::Nothing);
        Self {
            name,
            host,
            start,
            directory: Cell::new(DATA),
            loss,
            holds_level,
            replaces: Cell::new(false),
            timing: Cell::default(),
            allowed_holes: AllowedHoles::default(),
            excuses,
            is_excused,
            held_down,
            listens,
            last_exit: RefCell::default(),
            process,
            serving,
        }
    }

    pub fn member(&self) -> Member {
        member(&self.name, self.host.address.get())
    }

    pub fn disk(&self) -> SimDisk {
        self.host.disk.borrow().clone()
    }

    pub fn process(&self) -> Option<Rc<Process>> {
        self.process.borrow().clone().filter(|process| !process.is_dead())
    }

    /// Inspects the node from outside its process. Returns `None` if it is not running.
    pub fn inspect<T>(&self, read_fn: impl FnOnce(&Node) -> T) -> Option<T> {
        self.serving.borrow().upgrade().map(|serving| read_fn(&serving.0))
    }

    pub fn last_exit(&self) -> String {
        self.last_exit.borrow().clone()
    }

    pub fn status(&self) -> Option<NodeStatus> {
        self.inspect(Node::status)
    }

    /// Start a request in its process. There is no result if it does not serve, or dies first.
    pub fn run<T: 'static>(&self, work: impl AsyncFnOnce(App) -> T + 'static) -> oneshot::Receiver<T> {
        if !self.listens.get() {
            return oneshot::channel().1;
        }
        self.operate(async move |_, app| {
            let _open = app.admit(|| true);
            work(app).await
        })
    }

    /// Starts a task in the node's process, with direct access to the node.
    pub fn operate<T: 'static>(
        &self,
        work: impl AsyncFnOnce(Node, App) -> T + 'static,
    ) -> oneshot::Receiver<T> {
        let serving = self.serving.borrow().upgrade().map(|serving| (*serving).clone());
        match self.process().zip(serving) {
            Some((process, (node, app))) => process.run(async move { work(node, app).await }),
            None => oneshot::channel().1,
        }
    }

    /// Kills the process and prevents a restart until [`Self::allow_start`].
    pub fn hold_down(&self) {
        self.held_down.update(|faults| faults + 1);
        self.end_process();
    }

    pub fn allow_start(&self) {
        self.held_down.update(|faults| faults - 1);
    }

    fn end_process(&self) {
        if let Some(process) = self.process.take() {
            process.kill();
        }
        self.disk().restart(self.loss.replace(DataLoss::Nothing));
    }

    /// Performs the graceful shutdown that the real server performs on SIGTERM.
    pub async fn drain(self: &Rc<Self>) {
        let machine = self.clone();
        let stop = async move |node: Node, app: App| {
            app.drain();
            let _ = node.hand_over_leadership(Instant::now() + Duration::from_secs(2)).await;
            machine.listens.set(false);
            until(|| app.requests.current() == 0).await;
            let _ = timeout(Duration::from_secs(3), app.undo_tasks_finished()).await;
            node.shutdown().await;
        };
        let _ = timeout(Duration::from_secs(10), self.operate(stop)).await;
    }

    /// Runs a fault during which the node may exit or fail to start.
    pub async fn with_exit_allowed(&self, fault: impl Future<Output = ()>) {
        self.excuses.update(|faults| faults + 1);
        self.is_excused.set(true);
        fault.await;
        self.excuses.update(|faults| faults - 1);
    }

    pub(super) async fn supervise(self: Rc<Self>, cluster: Rc<Cluster>) {
        let name = &self.host.name;
        let rng = cluster.rng.derive(&self.host.name);
        for run in 0..=u32::MAX {
            rng.sleep_millis(0..=200).await;
            until(|| self.held_down.get() == 0).await;
            trace::record(name, "", "starts");

            self.is_excused.set(self.excuses.get() > 0);
            let process =
                Process::new(cluster.world.clone(), self.host.clone(), rng.derive(&run.to_string()));
            self.process.replace(Some(process.clone()));
            let errors = process.disk.failed();
            let ended = process.run(self.clone().serve(cluster.clone())).await;
            if self.process.borrow().is_none() {
                continue;
            }

            let has_crashed = process.disk.has_crashed();
            self.allowed_holes.note_failure(&process.disk);
            self.end_process();
            match ended {
                Ok(reason) if !has_crashed => {
                    trace::record(name, "", format_args!("exits: {reason}"));
                    trace::count("nodes: exited on their own", 1);
                    self.last_exit.replace(reason.clone());
                    if !self.is_excused.get() && process.disk.failed() == errors {
                        trace::report_violation(Violation::new(
                            "C14",
                            "",
                            format!("{name} exited without an injected fault: {reason}"),
                        ));
                    }
                    sleep(Duration::from_millis(500)).await;
                }
                _ => {
                    trace::record(name, "", "crashes during a disk operation");
                    trace::count("nodes: crashed during a disk operation", 1);
                }
            }
        }
    }

    /// Runs the server and returns the reason why it exited.
    async fn serve(self: Rc<Self>, cluster: Rc<Cluster>) -> String {
        let node = match self.start_node(&cluster).await {
            Ok(node) => node,
            Err(reason) => return reason,
        };
        let serving = Rc::new((node.clone(), App::new(node.clone(), Config::default())));
        self.serving.replace(Rc::downgrade(&serving));
        self.listens.set(true);
        let _counted = StatsOnDrop(node.clone());
        self.allowed_holes.note_start(&node);
        tokio::select! {
            biased;
            reason = node.stopped() => reason.to_string(),
            () = schedule::fire_due_schedules(serving.1.clone()) => unreachable!("it runs until it is dropped"),
        }
    }

    async fn start_node(&self, cluster: &Cluster) -> Result<Node, String> {
        let start =
            self.start.clone().unwrap_or(StartMode::Bootstrap { members: Vec::new(), token: String::new() });
        let listen = SocketAddr::new(self.host.address.get(), PEER_PORT);
        let directory = Path::new(self.directory.get());
        let options = cluster.plan.setup.of(Options::new(directory.into(), self.member(), listen, start));
        let may_join = cluster.plan.may_join;
        let mut options = Options {
            holds_feature_level: self.holds_level.get(),
            timing: self.timing.get(),
            may_join,
            ..options
        };
        if (may_join || self.start.is_none()) && NodeIdentity::read(directory)?.is_none() {
            let empty =
                EmptyNode::new(options.clone(), self.replaces.get()).map_err(|error| error.to_string())?;
            tokio::select! {
                biased;
                agreed = empty.wait_to_bootstrap(), if may_join => options.initial_directories = agreed.map_err(|error| error.to_string())?,
                start = self.admitted(cluster) => options.start = start?,
            }
        }
        Node::start(options, || Box::new(Recipes)).await.map_err(|error| error.to_string())
    }

    /// Imitates `--join`: requests admission from random nodes until one grants it.
    async fn admitted(&self, cluster: &Cluster) -> Result<StartMode, String> {
        let key = MemberKey::read_or_generate(Path::new(self.directory.get()))
            .map_err(|error| error.to_string())?
            .public();
        let time_limit = Duration::from_secs(5);
        loop {
            let member = Member { key: Some(key), ..self.member() };
            let admit = async move |node: Node, _| {
                let id = node.add_or_replace(member, drop, Instant::now() + time_limit).await.ok()?;
                let members: Vec<_> = node.members().into_iter().map(|it| (it.id, it.member)).collect();
                let knows_it = members.iter().any(|(known, _)| *known == id);
                knows_it.then(|| StartMode::Join { id, cluster: node.status().cluster, members, votes: true })
            };
            let target = cluster.rng.pick(&cluster.machines());
            if let Ok(Ok(Some(start))) = timeout(time_limit, target.operate(admit)).await {
                return Ok(start);
            }
            sleep(Duration::from_millis(200)).await;
        }
    }
}

/// Adds a node's statistics to the run's counters when dropped, however the node ends.
struct StatsOnDrop(Node);

impl Drop for StatsOnDrop {
    fn drop(&mut self) {
        let figures = self.0.metrics();
        trace::count("nodes: starts", 1);
        trace::count("nodes: checkpoints", figures.checkpoint.written.load(Ordering::Relaxed));
        trace::count("nodes: snapshots installed", figures.snapshots.installed.load(Ordering::Relaxed));
        let archive = self.0.archive().stats();
        trace::count("archive: blocks read", archive.blocks_read);
        trace::count("archive: segments sealed", archive.sealed_segments);
        trace::count("archive: segments deleted", archive.deleted_segments);
        trace::count("archive: changes backfilled", archive.fetched_changes);
        trace::count("archive: failed reads", archive.damaged_blocks);
        trace::count("archive: failed writes", archive.write_errors);
    }
}
