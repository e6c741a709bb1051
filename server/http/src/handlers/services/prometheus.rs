//! Serializes instances as Prometheus targets, with their metadata as labels for relabeling.

use std::collections::BTreeMap;

use coracle_api::{InstanceInfo, PrometheusGroup};
use coracle_app::resources::service::MatchingInstances;
use coracle_store::Revision;

use super::body;
use crate::response::json::LazyList;
use crate::response::reply::Reply;

/// Returns one target group per instance.
pub fn groups(revision: Revision, services: &[(String, MatchingInstances)]) -> Reply<Vec<PrometheusGroup>> {
    let groups = LazyList(move || {
        services.iter().flat_map(|(service, found)| {
            found.items().map(|(id, it)| group(service, &body::instance(&id, &it)))
        })
    });
    Reply::from_stand_in(revision, &groups)
}

fn group(service: &str, it: &InstanceInfo) -> PrometheusGroup {
    let mut labels = BTreeMap::new();
    // The last suffix used for each name that collided, so that the search does not start again at 2.
    let mut suffixes = BTreeMap::new();
    let mut label = |name: &str, value: &str| {
        let plain = format!("__meta_coracle_{}", name.replace(is_invalid_in_label, "_"));
        let mut name = plain.clone();
        while labels.contains_key(&name) {
            let number = suffixes.entry(plain.clone()).or_insert(1);
            *number += 1;
            name = format!("{plain}_{number}");
        }
        labels.insert(name, value.to_owned());
    };

    label("service", service);
    label("instance", &it.id);
    label("status", it.status.as_str());
    label("zone", it.zone.as_deref().unwrap_or_default());
    label("version", it.version.as_deref().unwrap_or_default());
    label("tags", &tags(&it.tags));

    // Names that need no change come first, and so keep their labels.
    let mut meta: Vec<_> = it.meta.iter().collect();
    meta.sort_by_key(|(name, _)| name.contains(is_invalid_in_label));
    for (name, value) in meta {
        label(&format!("meta_{name}"), value);
    }
    if let Some(scheme) = it.scheme.clone().filter(|scheme| scheme == "http" || scheme == "https") {
        labels.insert("__scheme__".to_owned(), scheme);
    }

    // A target becomes the host of a URL.
    let is_bare_ipv6 = it.port.is_none() && it.address.contains(':');
    let target = if is_bare_ipv6 { format!("[{}]", it.address) } else { it.authority() };
    PrometheusGroup { targets: vec![target], labels }
}

/// Whether a character is invalid in a label name.
fn is_invalid_in_label(c: char) -> bool {
    !c.is_ascii_alphanumeric() && c != '_'
}

/// Joins tags with a comma on both sides of each, and escapes commas within them, so that a tag can be matched as
/// `,tag,`.
fn tags(tags: &[String]) -> String {
    let tags: Vec<_> = tags.iter().map(|tag| tag.replace(',', "%2C")).collect();
    if tags.is_empty() { String::new() } else { format!(",{},", tags.join(",")) }
}
