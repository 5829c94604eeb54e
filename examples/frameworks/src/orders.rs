//! The messages of the task queue, and a stand-in for the provider that they go to.

use std::time::Duration;

use crate::tasks::Failure;

#[derive(Clone, Debug, serde::Deserialize, serde::Serialize)]
pub struct Message {
    pub id: u32,
    pub account: u32,
    /// The milliseconds that the provider takes. Any other text fails, and "panic" panics.
    pub body: String,
}

pub async fn apply(message: &Message) -> Result<(), Failure> {
    let Message { id, account, body } = message;
    let process = std::process::id();
    println!("applying {id} of account {account} in process {process}");
    assert_ne!(body, "panic");
    tokio::time::sleep(Duration::from_millis(body.parse()?)).await;
    println!("applied {id} of account {account} in process {process}");
    Ok(())
}
