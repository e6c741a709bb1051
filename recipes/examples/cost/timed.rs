//! Measures rate limits and schedules.

use coracle_recipes::rate::{self, Rate, Take};
use coracle_recipes::schedule::{self, Action, CatchUp, Definition, Outcome, Overlap, Step, Target, Timing};
use coracle_store::{ContentType, Millis, Timestamp};

use crate::fixture::{Fixture, VALUE};
use crate::meter::Meter;

const FEW: usize = 1_000;
const HOUR: Millis = Millis(3_600_000);

pub fn rates(count: usize, meter: &mut Meter) {
    let mut fixture = Fixture::new();
    let take = |number: usize| {
        let name = format!("rate-{number:07}").into();
        let rate = Rate { count: 10, period: HOUR, burst: 10 };
        rate::Operation::Take(Take { name, rate, tokens: 1, wait: Millis(0) }).into()
    };
    fixture.repeat(count, |fixture, number| drop(fixture.run(&take(number))));
    meter.measure("take", FEW, |number| drop(fixture.run(&take(number))));
    meter.measure("take from a new one", FEW, |number| drop(fixture.run(&take(count + number))));
}

pub fn schedules(count: usize, meter: &mut Meter) {
    let mut fixture = Fixture::new();
    let due = Timestamp(fixture.now).after(HOUR);
    let definition = Definition {
        timing: Timing::Every(HOUR),
        target: Target::Queue("q".into()),
        value: VALUE.into(),
        content_type: ContentType::Text,
        overlap: Overlap::Skip,
        catch_up: CatchUp::Last,
        grace: HOUR,
        jitter: Millis(0),
        starting_deadline: None,
        max_attempts: None,
        priority: None,
    };

    let put = |number: usize| {
        schedule::Operation::Put {
            name: format!("job-{number:07}").into(),
            definition: definition.clone(),
            times: vec![due],
        }
        .into()
    };
    fixture.repeat(count, |fixture, number| drop(fixture.run(&put(number))));

    fixture.now = due.0;
    meter.measure("find the next and fire it", FEW, |_| {
        let name: Box<str> = schedule::due(fixture.view()).next().expect("a schedule is due").1.into();
        let defined = schedule::read(fixture.view(), &name).expect("it exists").defined;
        let step = Step { name, defined, due, action: Action::Fire("now".into(), vec![due.after(HOUR)]) };
        assert_eq!(
            fixture.run(&schedule::Operation::Step(step).into()),
            coracle_recipes::Outcome::Schedule(Outcome::Done)
        );
    });
}
