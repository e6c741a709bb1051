//! Serializes counters and the results of changing one.

use coracle_api as api;
use coracle_app::AppReply;
use coracle_app::resources::counter::CounterUpdate;
use coracle_recipes::counter::Counter;

pub fn counter(name: &str, counter: Counter) -> api::Counter {
    api::Counter { name: name.to_owned(), value: counter.value, mod_revision: counter.revision.0 }
}

pub fn counted(done: &AppReply<CounterUpdate>) -> api::Counted {
    let CounterUpdate { value, previous } = done.outcome;
    api::Counted { value, previous, revision: done.revision.0 }
}
