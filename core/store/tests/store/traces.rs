//! Tests that the trace context after a command reaches the command's change and affects nothing else.

use coracle_store::program::NoProgram;
use coracle_store::{Command, FeatureLevel, Store, Timestamp, Trace};
use proptest::prelude::*;

use crate::commands::entries;

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    /// Some of the entries are retries, which have a different trace context than their first attempt.
    #[test]
    fn trace_context_does_not_affect_the_replicated_state(entries in entries(80), level in 1..=FeatureLevel::NEWEST.0) {
        let [mut plain, mut traced] = [(); 2].map(|()| Store::new(Box::new(NoProgram), FeatureLevel(level)));
        let mut now = 0;
        for (number, entry) in (0..).zip(entries) {
            now += entry.pass;
            let mut bytes = entry.command.encode();
            let before = plain.revision();
            let reply = plain.apply(Timestamp(now), &bytes);
            let trace = (number % 3 > 0).then_some(Trace([number; 25]));
            if let Some(trace) = trace {
                trace.append_to(&mut bytes);
                prop_assert_eq!(Trace::seems_sampled(&bytes), number % 2 == 1);
            }
            // This is how a version without trace support decodes an entry.
            prop_assert_eq!(minicbor::decode::<Command>(&bytes[1..]).unwrap(), entry.command);
            prop_assert_eq!(traced.apply(Timestamp(now), &bytes), reply);
            for change in traced.changes_after(before).unwrap() {
                prop_assert_eq!(change.trace.as_deref(), trace.as_ref());
            }
        }
        prop_assert_eq!((traced.hash(), traced.history()), (plain.hash(), plain.history()));
        prop_assert_eq!(traced.rows(), plain.rows());
    }
}
