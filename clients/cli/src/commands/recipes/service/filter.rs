//! Defines the options that select instances in `service show`, `pick` and `watch`.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use coracle_client::InstanceFilter;
use coracle_client::api::Status;

#[derive(Debug, clap::Args)]
pub struct InstanceFilterArgs {
    /// Tag that the instances must have; if repeated, they must have all
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// Metadata that the instances must have; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = super::parse_pair)]
    meta: Vec<(String, String)>,
    /// Software version that the instances must have
    #[arg(long, visible_alias = "version", value_name = "VERSION")]
    release: Option<String>,
    /// Zone that the instances must be in; `pick` only prefers it
    #[arg(long)]
    zone: Option<String>,
    /// Status that the instances must have
    #[arg(long, value_parser = status_parser())]
    status: Option<Status>,
    /// Include only healthy instances
    #[arg(long)]
    healthy: bool,
}

impl InstanceFilterArgs {
    pub fn to_filter(&self) -> InstanceFilter {
        let mut filter = InstanceFilter::default();
        filter.tags.clone_from(&self.tags);
        filter.meta.clone_from(&self.meta);
        filter.version.clone_from(&self.release);
        filter.zone.clone_from(&self.zone);
        filter.status = self.status;
        filter.healthy = self.healthy;
        filter
    }

    /// Whether any of the options is given.
    pub fn is_set(&self) -> bool {
        self.to_filter() != InstanceFilter::default()
    }
}

/// Explains an empty list, with its `warning` if the server has sent one.
pub fn report_no_match(warning: Option<&str>) {
    report!("coracle: {}", warning.unwrap_or("no instance matches all of the filters"));
}

fn status_parser() -> impl TypedValueParser<Value = Status> {
    PossibleValuesParser::new(Status::WORDS.map(|(word, _)| word))
        .try_map(|word| serde_json::from_value::<Status>(word.into()))
}
