//! The simulated machines of one run, and the cluster-wide checks on them.

mod archive;
mod checks;
mod conditions;
mod history;
mod machine;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use coracle_raft::StartMode;
use coracle_raft::runtime::files::sim::SimDisk;
use coracle_raft::types::NodeId;
use coracle_store::FeatureLevel;
use tokio::time::{Instant, sleep};

use conditions::Conditions;
pub use machine::{DATA, Machine};

use crate::plan::Plan;
use crate::rng::SeededRng;
use crate::world::{Host, Network, Scheduler, World};

/// The machines of one run and the world that they share.
pub struct Cluster {
    pub plan: Plan,
    pub world: Rc<World>,
    pub conditions: Conditions,
    /// Held while changing members or their data directories, because an operator makes one such change at a time.
    pub operator: tokio::sync::Mutex<()>,
    rng: SeededRng,
    machines: RefCell<Vec<Rc<Machine>>>,
    addresses: Cell<u8>,
    /// The leader of each term, as far as it was observed.
    leaders: RefCell<BTreeMap<u64, NodeId>>,
    /// See [`Self::allow_history_loss`].
    may_lose_history: Cell<bool>,
}

impl Cluster {
    /// Starts the initial members.
    pub fn bootstrap(plan: Plan) -> Rc<Self> {
        let rng = SeededRng::new(plan.timing_seed);
        let world = Rc::new(World {
            scheduler: Scheduler::new(rng.derive("scheduler")),
            network: Network::new(rng.derive("network"), plan.setup.network_millis),
            ledger: RefCell::default(),
            bug: plan.bug,
        });

        let weather = Conditions::new(rng.derive("callers"));
        let (operator, machines, addresses, leaders, may_lose_history) = Default::default();
        let cluster = Rc::new(Self {
            plan,
            world,
            conditions: weather,
            operator,
            rng,
            machines,
            addresses,
            leaders,
            may_lose_history,
        });

        let hosts: Vec<_> =
            (0..cluster.plan.initial_members).map(|_| cluster.host(cluster.plan.build)).collect();
        let members = hosts.iter().map(|host| machine::member(&host.name, host.address.get())).collect();
        let start = StartMode::Bootstrap { members, token: String::new() };
        for host in hosts {
            cluster.switch_on(Machine::new(host.name.clone(), host, Some(start.clone())));
        }
        cluster
    }

    /// Allocates an address that has never been used.
    pub fn address(&self) -> IpAddr {
        self.addresses.update(|last| last + 1);
        [10, 0, 0, self.addresses.get()].into()
    }

    /// New hardware with an empty disk.
    pub fn host(&self, build: FeatureLevel) -> Host {
        let address = Cell::new(self.address());
        Host {
            name: format!("n{}", self.addresses.get()),
            address,
            disk: RefCell::new(SimDisk::new(self.rng.any())),
            disk_millis: self.plan.setup.disk_millis,
            disk_stalls: Cell::new(Instant::now()),
            disk_slowdown: Cell::new((Duration::ZERO, Instant::now())),
            clock_ahead: Cell::new(0),
            build: Cell::new(build),
        }
    }

    pub fn switch_on(self: &Rc<Self>, machine: Machine) -> Rc<Machine> {
        let machine = Rc::new(machine);
        self.machines.borrow_mut().push(machine.clone());
        self.world.scheduler.spawn(None, machine.clone().supervise(self.clone()));
        machine
    }

    /// Shuts a machine down permanently.
    pub fn switch_off(&self, machine: &Rc<Machine>) {
        machine.hold_down();
        self.allow_history_loss();
        self.machines.borrow_mut().retain(|other| !Rc::ptr_eq(other, machine));
    }

    pub fn machines(&self) -> Vec<Rc<Machine>> {
        self.machines.borrow().clone()
    }

    /// The machine at `turn`, modulo the number of machines. It may be down or not a member.
    pub fn machine_at(&self, turn: usize) -> Rc<Machine> {
        let machines = self.machines.borrow();
        machines[turn % machines.len()].clone()
    }

    /// The machine with the highest term among those that believe they are the leader.
    pub fn leader(&self) -> Option<Rc<Machine>> {
        let term =
            |machine: &Machine| machine.status().filter(|it| it.leader == Some(it.id)).map(|it| it.term);
        self.machines()
            .into_iter()
            .filter(|machine| term(machine).is_some())
            .max_by_key(|machine| term(machine))
    }
}

/// Polls until the condition holds.
pub async fn until(is_so: impl Fn() -> bool) {
    while !is_so() {
        sleep(Duration::from_millis(20)).await;
    }
}
