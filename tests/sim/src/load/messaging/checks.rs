//! Compares the workers' responses with the log. Each workload's model checks the log itself.

use coracle_recipes::topic::Settle;

use super::{CALL_TIMEOUT, Source, Workers, is_taken_back};
use crate::verdict::{Verdict, Violation, ensure};

impl<S: Source> Workers<'_, S> {
    /// Checks the responses. Subscriptions have the same guarantees as queues here, so the queue rule IDs are used.
    pub fn check(&self) -> Verdict {
        let ledger = self.scene.ledger();
        let name = self.source.name();
        let got = self.got.borrow();

        let mut handed = Vec::new();
        let mut settled = Vec::new();
        let mut taken_back = Vec::new();
        for entry in &ledger.entries {
            let Some(logged) = self.source.logged(entry) else { continue };
            handed.extend(logged.handed.into_iter().map(|job| (entry, job)));
            for (receipt, _) in logged.receipts.into_iter().filter(|(_, was_current)| *was_current) {
                match &logged.how {
                    // Workers always give a reason, so a nack without one came from a node.
                    Settle::Nack(nack) if nack.reason.is_empty() => taken_back.push(receipt),
                    how => settled.push((receipt, how.clone())),
                }
            }
        }

        for (n, (job, on_stream)) in got.iter().enumerate() {
            let is_logged = handed.iter().any(|(_, it)| (it.receipt, &it.body) == (job.receipt, &job.body));
            ensure!(is_logged, "Q2", name, "a worker received {job:?}, which no entry delivered");
            ensure!(
                got[..n].iter().all(|(it, _)| it.receipt != job.receipt),
                "Q4",
                name,
                "{job:?} arrived twice"
            );
            // A resumed stream starts by requeuing its deliveries.
            let is_kept = *on_stream || !taken_back.contains(&job.receipt);
            ensure!(is_kept, "Q4", name, "a worker received {job:?}, but a node requeued it as undelivered");
            self.scene.count(if *on_stream {
                "workers: messages on streams"
            } else {
                "workers: messages in responses"
            });
        }

        for settlement in self.settled.borrow().iter() {
            let missing = || {
                Violation::new(
                    "Q3",
                    name,
                    format_args!("{settlement:?} was confirmed to a worker, but is not in the log"),
                )
            };
            settled.swap_remove(settled.iter().position(|it| it == settlement).ok_or_else(missing)?);
        }

        let sent_receipts = self.sent_receipts.borrow();
        for (entry, job) in
            handed.iter().filter(|(_, job)| job.is_plain && !sent_receipts.contains(&job.receipt))
        {
            if is_taken_back(self.scene, entry, entry.at + CALL_TIMEOUT) {
                let is_tried =
                    |logged: super::Logged<S>| logged.receipts.iter().any(|it| it.0 == job.receipt);
                let is_given_back =
                    ledger.entries.iter().filter_map(|it| self.source.logged(it)).any(is_tried);
                ensure!(
                    is_given_back,
                    "Q5",
                    name,
                    "at {:?} {job:?} was delivered to a disconnected client, and was not requeued",
                    entry.at
                );
                self.scene.count("workers: requeued after a disconnect");
            }
        }
        Ok(())
    }
}
