//! Tests that a restore keeps the result of a double barrier's running generation.

use coracle_recipes::Outcome;
use coracle_recipes::barrier::{self, Config, Create, Enter, Kind, Operation, PartyRef};
use coracle_store::Attach;

use crate::driver::Driver;

fn leave(driver: &mut Driver, id: &str, failed: bool) -> u64 {
    let party = PartyRef {
        barrier: "b".into(),
        id: id.into(),
        session: None,
        generation: None,
        failed: Some(failed),
    };
    let outcome = driver.run(&Operation::Leave(party).into()).unwrap();
    let Outcome::Barrier(barrier::Outcome::Left { generation, .. }) = outcome else { panic!("{outcome:?}") };
    generation
}

#[test]
fn a_generation_is_incomplete_after_a_restore_exactly_if_a_party_had_failed() {
    for has_failed in [false, true] {
        let mut driver = Driver::new();
        let config = Config { kind: Kind::Double, parties: 2, exact: true, timeout: None };
        let create = Create { barrier: "b".into(), config, members: Vec::new(), ttl: None };
        driver.run(&Operation::Create(create).into()).unwrap();
        for id in ["ann", "bob"] {
            let enter = Enter {
                barrier: "b".into(),
                id: id.into(),
                attach: Attach::None,
                wait: true,
                generation: None,
            };
            driver.run(&Operation::Enter(enter).into()).unwrap();
        }
        leave(&mut driver, "ann", has_failed);

        driver.restore();
        let generation = leave(&mut driver, "bob", false);
        assert_eq!(barrier::why_incomplete(driver.store.view(), "b", generation).is_some(), has_failed);
    }
}
