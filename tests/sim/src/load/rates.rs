//! The rate limit workload. Takes are allowed exactly as the rate permits (F1), and no caller proceeds early (F2).

use std::time::Duration;

use coracle_api::Span;
use coracle_app::resources::rate;
use coracle_recipes as recipes;
use coracle_recipes::rate::{Operation, Outcome, Rate, Take};
use coracle_store::Millis;

use super::messaging::{attempt, recipe_call};
use crate::client::{Client, awaited};
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, ensure};
use crate::world::START_TIME;

const NAME: &str = "mail";
/// How far a node's log time may be ahead of the true time (T1).
const AHEAD: Duration = Duration::from_millis(100);

/// The definition of a rate: no interval has more tokens than the burst and what the rate adds during it.
pub struct RateModel {
    rate: Rate,
    /// The log time and the tokens of each allowed take.
    allowed: Vec<(u64, u64)>,
}

impl RateModel {
    pub fn new(rate: Rate) -> Self {
        Self { rate, allowed: Vec::new() }
    }

    /// Returns the first time from `now` on at which `tokens` more are within the rate.
    pub fn earliest(&self, now: u64, tokens: u64) -> u64 {
        let Rate { count, period, burst } = self.rate;
        let mut total = tokens;
        let bounds = self.allowed.iter().rev().map(|(at, tokens)| {
            total += tokens;
            at + (total.saturating_sub(burst) * period.0).div_ceil(count)
        });
        bounds.fold(now, u64::max)
    }

    pub fn record(&mut self, now: u64, tokens: u64) {
        self.allowed.push((now, tokens));
    }
}

pub async fn run(load_context: LoadContext) -> Verdict {
    let rng = &load_context.rng;
    let rate =
        Rate { count: rng.draw(1..=13), period: Millis(rng.draw(500..=1_500)), burst: rng.draw(2..=5) };
    load_context
        .checking_callers("taker", 2..=4, async |client| take(&load_context, &client, rate).await)
        .await?;

    let mut model = RateModel::new(rate);
    for entry in &load_context.ledger().entries {
        let Some((
            recipes::Operation::Rate(Operation::Take(take)),
            Some(recipes::Outcome::Rate(Outcome::Taken(taken))),
        )) = recipe_call(entry)
        else {
            continue;
        };

        let now = entry.time.0;
        let earliest = model.earliest(now, take.tokens);
        ensure!(
            (taken.allowed, taken.available_at.0) == (earliest <= now + take.wait.0, earliest),
            "F1",
            NAME,
            "at {:?}, {take:?} gave {taken:?}, but its tokens are available at {earliest}",
            entry.at
        );

        if taken.allowed {
            model.record(now, take.tokens);
        }
        load_context.count(match (taken.allowed, earliest > now) {
            (true, false) => "rates: allowed",
            (true, true) => "rates: allowed after a wait",
            (false, _) => "rates: denied",
        });
    }
    Ok(())
}

async fn take(load_context: &LoadContext, client: &Client, rate: Rate) -> Verdict {
    let rng = &client.rng;
    while load_context.is_running() {
        let wait = if rng.chance(0.5) { Span::from(rng.millis(0..=2_000)) } else { Span::ZERO };
        let take = Take { name: NAME.into(), rate, tokens: rng.draw(1..=2), wait: Millis(wait.as_millis()) };
        let what = format!("take {} within {wait}", take.tokens);
        let request = async move |app, caller| awaited(rate::take(&app, caller, take.clone()).await?).await;
        let call = attempt(client, NAME, what, wait, request).await;
        if let Some(taken) = call.success().map(|done| done.outcome).filter(|taken| taken.allowed) {
            let available = Duration::from_millis(taken.available_at.since(START_TIME).0);
            let answered = call.answered_at;
            ensure!(
                answered + AHEAD >= available,
                "F2",
                NAME,
                "allowed at {answered:?}, with tokens of {available:?}"
            );
        }
        rng.sleep_millis(0..=600).await;
    }
    Ok(())
}
