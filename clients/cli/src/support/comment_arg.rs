//! Defines `--comment`, for the commands that write keys.

// A doc comment would become the help text of the commands that use this.
#[derive(Debug, clap::Args)]
pub struct CommentArg {
    /// Reason for the change, stored with the versions of keys under a versioned prefix
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
}

impl CommentArg {
    /// Returns the comment, which is empty if there is none.
    pub fn text(&self) -> &str {
        self.comment.as_deref().unwrap_or_default()
    }
}
