use std::time::Duration;

use fencelock::{Client, ErrorKind, Lease, Result};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<()> {
    let client = Client::connect(&fencelock::resolve_url(None)?).await?; // FENCELOCK_URL
    let closing = client.clone();
    let mut stop = signal(SignalKind::terminate()).expect("SIGTERM can be handled");
    let stopped = tokio::spawn(async move {
        stop.recv().await;
        closing.close_within(Duration::from_secs(20)).await;
    });
    loop {
        match client.lock("send-invoices").acquire().await {
            Ok(lease) => work(lease).await?,
            Err(error) if error.kind() == ErrorKind::Closed => break,
            Err(error) => return Err(error),
        }
    }
    println!("told to stop");
    _ = stopped.await;
    Ok(())
}

async fn work(lease: Lease) -> Result<()> {
    println!("begun with fencing token {}", lease.fence());
    tokio::time::sleep(Duration::from_millis(500)).await; // your work
    println!("finished");
    lease.release().await
}
