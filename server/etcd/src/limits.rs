//! The limits on a v3 request, which follow from `--etcd-max-request` and `--etcd-max-txn-ops`.

use coracle_app::App;

#[derive(Debug, Clone, Copy)]
pub struct RequestLimits {
    /// Maximum size of a write request, in bytes.
    pub write_bytes: usize,
    /// Maximum number of items in each list of a transaction.
    pub operations: usize,
}

impl RequestLimits {
    pub fn of(app: &App) -> Self {
        let write_bytes = usize::try_from(app.config.etcd_max_request.0).expect("the setting is bounded");
        Self { write_bytes, operations: app.config.etcd_max_txn_ops }
    }

    /// Maximum size of any request message. etcd allows the same overhead.
    pub fn message_bytes(self) -> usize {
        self.write_bytes + 512 * 1024
    }
}
