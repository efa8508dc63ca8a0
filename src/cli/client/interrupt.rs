//! Lets Ctrl-C end a command.

use crate::cli::error::CommandError;
use crate::runtime;

/// Runs `work` until a stop signal arrives. Once a command has caught signals, to clean up its dry
/// runs, they no longer end the process by themselves.
pub(super) async fn interruptible<T>(
    work: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    let stop = runtime::stop_signal();
    tokio::select! {
        result = Box::pin(work) => result,
        signal = stop => Err(CommandError::Refused(format!("interrupted by {signal}"))),
    }
}
