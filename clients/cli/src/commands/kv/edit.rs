//! The `kv edit` command, which opens a value in an editor and writes it back unless the key has changed meanwhile.

use std::ffi::OsString;
use std::path::Path;

use coracle_client::api::Value;

use crate::supervisor::SupervisedCommand;
use crate::support::bytes_arg::bytes;
use crate::support::comment_arg::CommentArg;
use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::script;

#[derive(Debug, clap::Args)]
pub struct KvEditArgs {
    /// Key to edit; created if it does not exist
    key: OsString,
    #[command(flatten)]
    comment: CommentArg,
}

pub async fn run(connection: &Connection, args: KvEditArgs) -> Result<(), Failure> {
    if connection.curl {
        let key = coracle_client::curl::escape(script::text(&args.key)?);
        let comment = coracle_client::curl::escape(args.comment.text());
        return script::show(connection, script::EDIT, &[("key", &key), ("comment", &comment)], &[]);
    }

    let kv = connection.client()?.kv();
    let key = bytes(&args.key);
    let before = kv.get(key).await?;
    let old = before.as_ref().and_then(|entry| entry.value.clone());
    let old_bytes = old.as_ref().map_or_default(|value| value.bytes.clone());

    let file = tempfile::Builder::new().prefix("coracle-").tempfile()?;
    std::fs::write(file.path(), &old_bytes)?;
    run_editor(file.path()).await?;
    let new = std::fs::read(file.path())?;
    if before.is_some() && new == old_bytes {
        report!("coracle: unchanged");
        return Ok(());
    }

    let value = match old {
        Some(old) => Value::new(new, old.content_type),
        None => Value::from(new),
    };
    let put = match &before {
        Some(entry) => kv.put(key, value).if_match(entry.mod_revision).keep_session(),
        None => kv.put(key, value).if_absent(),
    };

    match put.comment(args.comment.text()).await {
        Ok(done) => {
            let fields = [("revision", done.revision.to_string()), ("version", done.version.to_string())];
            connection.output().item(&done, &fields)
        }
        Err(error) => {
            let kept = file.into_temp_path().keep().map_err(|error| Failure::Other(error.to_string()))?;
            report!("coracle: your edits are saved in {}", kept.display());
            Err(error.into())
        }
    }
}

async fn run_editor(file: &Path) -> Result<(), Failure> {
    let editor = ["VISUAL", "EDITOR"]
        .iter()
        .filter_map(std::env::var_os)
        .find(|name| !name.is_empty())
        .unwrap_or_else(|| "vi".into());

    // Use a shell, because EDITOR may include arguments.
    let mut words = Vec::from(["sh", "-c", "exec $CORACLE_EDITOR \"$1\"", "sh"].map(OsString::from));
    words.push(file.into());
    let status = SupervisedCommand::new(&words).env("CORACLE_EDITOR", editor).run().await?.status;
    if !status.success() {
        return Err(Failure::Other(format!("the editor failed, so the key was not changed status={status}")));
    }
    Ok(())
}
