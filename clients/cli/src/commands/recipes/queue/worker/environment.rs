//! Passes a message's group, topic and headers to its command as environment variables.

use coracle_client::FedJob;

use super::batch;
use crate::supervisor::SupervisedCommand;

const PREFIX: &str = "CORACLE_MESSAGE_";

pub fn describe<'a>(mut command: SupervisedCommand<'a>, job: &FedJob) -> SupervisedCommand<'a> {
    let message = job.message();

    // A worker that another worker's command has started must not pass on that message's variables.
    let inherited = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in inherited.filter(|name| name.starts_with(PREFIX) || name.starts_with(batch::PREFIX)) {
        command = command.env_remove(&name);
    }

    let headers = message.headers.iter().map(|(name, value)| {
        let name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_").to_ascii_uppercase();
        (format!("{PREFIX}HEADER_{name}"), value.as_str())
    });
    let group = (format!("{PREFIX}GROUP"), message.group.as_deref().unwrap_or_default());
    let topic = job.info().topic.as_deref().map(|topic| (format!("{PREFIX}TOPIC"), topic));
    for (name, value) in headers.chain([group]).chain(topic) {
        if value.contains('\0') {
            report!(
                "coracle: warning: {name} is not set, because its value has a zero byte message={}",
                message.id
            );
        } else {
            command = command.env(name, value);
        }
    }

    if let Some(seq) = job.info().seq {
        command = command.env(format!("{PREFIX}SEQ"), seq.to_string());
    }
    if let Some(traceparent) = &job.info().traceparent {
        // An inherited state belongs to another trace.
        command = command.env("TRACEPARENT", traceparent).env_remove("TRACESTATE");
    }
    command.env(format!("{PREFIX}HEADERS"), serde_json::json!(message.headers).to_string())
}
