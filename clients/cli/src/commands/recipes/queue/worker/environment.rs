//! Passes a message's group and headers to its command as environment variables.

use coracle_client::api::queue::Message;

use crate::supervisor::SupervisedCommand;

const PREFIX: &str = "CORACLE_MESSAGE_";

pub fn describe<'a>(mut command: SupervisedCommand<'a>, message: &Message) -> SupervisedCommand<'a> {
    // A worker that another worker's command has started must not pass on that message's variables.
    let inherited = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in inherited.filter(|name| name.starts_with(PREFIX)) {
        command = command.env_remove(&name);
    }

    let headers = message.headers.iter().map(|(name, value)| {
        let name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_").to_ascii_uppercase();
        (format!("{PREFIX}HEADER_{name}"), value.as_str())
    });
    for (name, value) in
        headers.chain([(format!("{PREFIX}GROUP"), message.group.as_deref().unwrap_or_default())])
    {
        if value.contains('\0') {
            report!(
                "coracle: warning: {name} is not set, because its value has a zero byte message={}",
                message.id
            );
        } else {
            command = command.env(name, value);
        }
    }

    command.env(format!("{PREFIX}HEADERS"), serde_json::json!(message.headers).to_string())
}
