//! The `txn` command, which reads a transaction from a file or standard input and runs it.

use std::path::PathBuf;

use coracle_client::api::{self, OperationResult};

use crate::support::comment_arg::CommentArg;
use crate::support::connection::Connection;
use crate::support::exit::{CONDITION_FAILED, Failure};
use crate::support::input;

/// Run a transaction: check conditions, then apply one of two lists of operations atomically
#[derive(Debug, clap::Args)]
#[command(after_help = r#"Example:
  coracle txn <<'END'
  {"if":   [{"key":"stock/7","value":"3"}, {"key":"order/1","exists":false}],
   "then": [{"op":"put","key":"order/1","value":"paid"}, {"op":"put","key":"stock/7","value":"2"}],
   "else": [{"op":"get","key":"stock/7"}]}
  END

If a condition is false, the "else" operations are applied, and the exit code is 4."#)]
pub struct TxnArgs {
    /// File that contains the transaction as JSON; reads standard input if omitted or `-`
    file: Option<PathBuf>,
    #[command(flatten)]
    comment: CommentArg,
}

pub async fn run(connection: &Connection, args: TxnArgs) -> Result<(), Failure> {
    let bytes = input::read(args.file.unwrap_or_else(|| input::STDIO_NAME.into()))?;
    let txn: api::TxnSpec = input::json(&bytes, "a transaction")?;
    if txn.compares.is_empty() && txn.then.is_empty() && txn.otherwise.is_empty() {
        report!("coracle: warning: the transaction is empty, and succeeds without doing anything");
    }
    if let Some(warning) = api::Txn::warning(&bytes) {
        report!("coracle: warning: {warning}");
    }
    let result = connection.client()?.txn().whole_spec(txn).comment(args.comment.text()).await?;
    let mut fields =
        vec![("succeeded", result.succeeded.to_string()), ("revision", result.revision.to_string())];
    fields.extend(result.results.iter().map(|result| ("result", describe(result))));
    connection.output().item(&result, &fields)?;
    if result.succeeded { Ok(()) } else { Err(Failure::Exit(CONDITION_FAILED)) }
}

fn describe(result: &OperationResult) -> String {
    match result {
        OperationResult::Get { entry: None } => "get: not found".to_owned(),
        OperationResult::Get { entry: Some(entry) } => {
            let value =
                entry.value.as_ref().map(|value| crate::commands::kv::list::truncate_value(&value.bytes));
            format!("get: {}", value.unwrap_or_default())
        }
        OperationResult::Put { version } => format!("put: version {version}"),
        OperationResult::Delete { deleted } => format!("delete: {deleted}"),
        OperationResult::Release => "release".to_owned(),
        OperationResult::Add { value, previous } => format!("add: {value}, was {previous}"),
        OperationResult::Send { id } => format!("send: {id}"),
        OperationResult::Publish { seq } => format!("publish: seq {seq}"),
        OperationResult::Ack => "ack".to_owned(),
        OperationResult::Other { op } => op.clone(),
    }
}
