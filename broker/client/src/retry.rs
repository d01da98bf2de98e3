//! Repeats requests while the hub elects a leader or a node restarts.

use std::time::Duration;

use super::ClientError;

const REQUESTS_MAX: u32 = 10;
const DELAY: Duration = Duration::from_secs(1);

/// Repeats a request after [temporary](ClientError::is_temporary) errors. It must be harmless to apply it twice.
pub async fn retry<T>(
    mut send: impl AsyncFnMut() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    for _ in 1..REQUESTS_MAX {
        match send().await {
            Err(error) if error.is_temporary() => tokio::time::sleep(DELAY).await,
            result => return result,
        }
    }
    send().await
}
