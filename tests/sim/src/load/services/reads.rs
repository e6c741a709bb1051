//! Clients that list and pick instances. Both results must agree with the watch events up to their revision (D2).

use std::collections::{BTreeMap, BTreeSet};

use coracle_app::resources::service;
use coracle_recipes::service::{Filter, Instance, PickRequest, Strategy, instance_change};
use coracle_store::{Cause, Event, Revision};
use futures::TryFutureExt;

use super::{IDS, NAME, ZONES, keys};
use crate::client::awaited;
use crate::load::requests::Reader;
use crate::verdict::{Verdict, ensure};

const STRATEGIES: [Strategy; 5] =
    [Strategy::RoundRobin, Strategy::Random, Strategy::Weighted, Strategy::Least, Strategy::Sticky];

pub async fn seek(reader: Reader<'_>) -> Verdict {
    let rng = &reader.client.rng;
    while reader.scene.is_running() {
        rng.sleep_millis(0..=300).await;
        let filter = Filter { zone: rng.chance(0.3).then(|| rng.pick(&ZONES).into()), ..Filter::default() };
        if rng.chance(0.3) {
            list(&reader, Filter { healthy: rng.chance(0.5), ..filter }).await?;
        } else {
            pick(&reader, filter).await?;
        }
    }
    Ok(())
}

async fn list(reader: &Reader<'_>, filter: Filter) -> Verdict {
    let query_filter = filter.clone();
    let read_fn = async move |app| {
        let found = service::read(&app, NAME, query_filter).await;
        (found.value.map_or_default(|snapshot| snapshot.items().collect::<Vec<_>>()), found.revision)
    };
    let Some((returned, at)) = reader.read("list", read_fn).await? else { return Ok(()) };
    let real = Vec::from_iter(instances(reader, &filter, at));
    ensure!(returned == real, "D2", NAME, "a list at revision {at} returned {returned:?}, expected {real:?}");
    reader.scene.count("services: listed");
    Ok(())
}

/// Checks that a pick returns the requested number of distinct healthy instances, if that many exist.
async fn pick(reader: &Reader<'_>, filter: Filter) -> Verdict {
    let rng = &reader.client.rng;
    let query_filter = filter.clone();
    let strategy = rng.pick(&STRATEGIES);
    let count = rng.draw(1..=3);
    let excluded = rng.pick(&IDS);
    let pick_request = PickRequest {
        strategy: Some(strategy),
        key: "ann".into(),
        zone: None,
        count,
        exclude: BTreeSet::from([excluded.into()]),
    };

    let read_fn = async move |app| match service::pick(&app, NAME, &query_filter, pick_request, None)
        .and_then(awaited)
        .await
    {
        Ok((picked, at)) => (picked.candidates, at),
        Err(nobody) => (Vec::new(), nobody.revision.unwrap_or_default()),
    };
    let what = format!("pick {count} by {strategy:?} in {:?}, not {excluded}", filter.zone);
    let Some((picked, at)) = reader.read(what, read_fn).await? else { return Ok(()) };

    let mut left = instances(reader, &Filter { healthy: true, ..filter }, at);
    left.remove(excluded);
    ensure!(
        picked.len() == count.min(left.len()),
        "D2",
        NAME,
        "a pick of {count} at revision {at} returned {} of the candidates {:?}",
        picked.len(),
        left.keys()
    );

    for it in picked {
        let real = left.remove(&*it.id);
        ensure!(
            real.as_ref() == Some(&it.instance),
            "D2",
            NAME,
            "a pick at revision {at} returned {it:?}, expected {real:?}"
        );
        reader.scene.count("services: picked");
    }
    Ok(())
}

fn instances(reader: &Reader<'_>, filter: &Filter, at: Revision) -> BTreeMap<String, Instance> {
    let admitted = |(key, record)| {
        let (id, _, is) =
            instance_change(&Event { key, record: Some(record), previous: None, cause: Cause::Command })?;
        Some((id, is.filter(|instance| filter.admits(instance))?))
    };
    reader.scene.ledger().records(&keys(), at).into_iter().filter_map(admitted).collect()
}
