//! Measures services: registering, updating and picking instances.

use std::collections::BTreeSet;

use coracle_recipes::Operation as Any;
use coracle_recipes::service::{
    self, Filter, InstanceDescription, InstanceRef, InstanceUpdate, Operation, PickContext, PickRequest,
    Pool, Register, Status, Strategy, instance_change,
};
use coracle_store::{Attach, SessionId, Timestamp};

use crate::fixture::Fixture;
use crate::meter::Meter;
use crate::stored_data::scattered_index;

const FEW: usize = 5_000;

/// The number of instances in one service. The limit is 20,000.
const OF_ONE: usize = 10_000;

fn named(number: usize) -> InstanceRef {
    let service = format!("web-{:02}", number / OF_ONE).into();
    InstanceRef { service, id: format!("instance-{number:06}").into(), generation: None }
}

/// Returns an additional instance of the first service.
fn new(number: usize) -> InstanceRef {
    InstanceRef { id: format!("new-{number:06}").into(), ..named(0) }
}

fn register(named: InstanceRef, number: usize, attach: Attach) -> Any {
    let description = InstanceDescription {
        address: format!("10.0.{}.{}", number / 256 % 256, number % 256).into(),
        port: 8080,
        zone: format!("zone-{}", number % 3).into(),
        weight: u16::try_from(50 + number % 100).expect("small"),
        tags: vec!["blue".into()],
        meta: [("owner".into(), "ann".into())].into(),
        ..InstanceDescription::default()
    };
    let register =
        Register { named, description, status: Status::Passing, attach, note: None, unverified: None };
    Any::Service(Operation::Register(Box::new(register)))
}

fn renew(number: usize, load: usize) -> Any {
    let news = InstanceUpdate { load: u16::try_from(load).ok(), ..InstanceUpdate::default() };
    Any::Service(Operation::Renew(named(number), news))
}

pub fn services(count: usize, meter: &mut Meter) {
    let mut fixture = Fixture::new();
    let few = meter.times(FEW).min(count / 4);
    let first = count.min(OF_ONE);
    fixture.repeat(count, |fixture, number| {
        fixture.run(&register(named(number), number, Attach::None));
    });
    for number in 0..few {
        fixture.open(number as u64 + 1);
    }

    meter.measure("register", few, |number| {
        let attach = Attach::Session(SessionId(number as u64 + 1));
        fixture.run(&register(new(number), number, attach));
    });
    meter.measure("renew with a new load", few, |number| {
        fixture.run(&renew(scattered_index(number, first), 1 + number % 999));
    });
    meter.measure("expire", few / 2, |number| fixture.expire([number as u64 + 1].into_iter()));
    meter.measure("deregister", few / 2, |number| {
        fixture.run(&Any::Service(Operation::Deregister(new(few - 1 - number))));
    });

    meter.measure("list 50", few.min(500), |number| {
        let after = named(scattered_index(number, first / 4)).id;
        assert_eq!(service::ids(fixture.view(), "web-00", Some(&after), 50).len(), 50);
    });
    meter
        .measure("the first pick of a node", 1, |_| {
            assert!(!Pool::of(fixture.view(), "web-00", Filter::default()).is_empty());
        })
        .grows("reads all instances, once");

    let mut pool = Pool::of(fixture.view(), "web-00", Filter::default());
    measure_picks(&mut pool, meter);

    let before = fixture.store.revision();
    for number in 0..few {
        fixture.run(&renew(scattered_index(number, first), (number + 500) % 1_000));
    }
    let changes: Vec<_> = fixture.store.changes_after(before).expect("kept").cloned().collect();
    meter.measure("follow a change", few, |number| {
        for event in &changes[number % changes.len()].events {
            if let Some((id, _, Some(instance))) = instance_change(event) {
                pool.put(&id, instance);
            }
        }
    });
}

fn measure_picks(pool: &mut Pool, meter: &mut Meter) {
    for (what, strategy) in [
        ("pick in turn", Strategy::RoundRobin),
        ("pick at random", Strategy::Random),
        ("pick by weight", Strategy::Weighted),
        ("pick the less loaded", Strategy::Least),
        ("pick by key", Strategy::Sticky),
    ] {
        let key = "".into();
        let zone = Some("zone-1".into());
        let mut pick_request =
            PickRequest { strategy: Some(strategy), key, zone, count: 1, exclude: BTreeSet::new() };
        // What is made at the first pick is not each pick's cost.
        pool.pick(&pick_request, PickContext { cursor: 0, random: 0, now: Timestamp(1) });

        meter.measure(what, FEW, |number| {
            if strategy == Strategy::Sticky {
                pick_request.key = number.to_string().into();
            }
            let draw =
                PickContext { cursor: number as u64, random: number as u64 * 7_919, now: Timestamp(1) };
            assert_eq!(pool.pick(&pick_request, draw).candidates.len(), 1);
        });
    }
}
