//! Collects the metrics that are read from the node on each scrape.

use std::fmt;

use coracle_app::App;
use coracle_app::auth::ReadFilter;
use coracle_app::cluster::{self, health};
use coracle_app::metrics::object_counts::ObjectCounts;
use coracle_raft::runtime::files::DiskSpace;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use super::samples::Samples;
use super::{contents, dns, node, process};

/// The collector of one scrape. A [`Collector`] can neither wait nor take arguments, so this holds the values that
/// must be awaited and the caller's read filter.
pub struct NodeCollector {
    app: App,
    read_filter: ReadFilter,
    census: contents::Census,
    disk: Option<DiskSpace>,
}

impl NodeCollector {
    pub async fn new(app: &App, counts: &ObjectCounts, read_filter: &ReadFilter) -> Self {
        let census = contents::Census::take(app, counts).await;
        Self { app: app.clone(), read_filter: read_filter.clone(), census, disk: health::disk(app).await }
    }
}

impl Collector for NodeCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Self { app, read_filter, census, disk } = self;
        let (status, figures) = (cluster::status(app), health::figures(app));
        let page = &mut Samples(encoder);
        node::consensus(page, &status, &figures)?;
        node::members(page, &figures)?;
        node::storage(page, &status, &figures)?;
        contents::state(page, &status, &figures, &health::state_size(app))?;
        contents::object_counts(page, census, read_filter)?;
        process::machine(page, &status, &figures, *disk)?;
        process::load(page, app)?;
        process::rejections(page, app)?;
        process::unauthenticated_ports(page, app)?;
        process::access(page, app)?;
        dns::listener(page, app)?;
        process::backups(page, app)
    }
}

impl fmt::Debug for NodeCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeCollector").finish_non_exhaustive()
    }
}
