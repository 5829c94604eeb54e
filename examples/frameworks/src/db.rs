//! A stand-in for your database: a table in memory, with slow writes and no `UNIQUE` constraint.

use std::io;
use std::sync::Mutex;
use std::time::Duration;

static ROWS: Mutex<Vec<String>> = Mutex::new(Vec::new());

pub fn count(name: &str) -> usize {
    let rows = ROWS.lock().unwrap();
    rows.iter().filter(|row| *row == name).count()
}

pub async fn insert_if_absent(name: &str) -> io::Result<()> {
    if count(name) == 0 {
        println!("inserting {name}");
        // A database also finishes a statement whose caller has been dropped.
        tokio::spawn(insert(name.to_owned())).await??;
        println!("inserted {name}");
    }
    Ok(())
}

async fn insert(name: String) -> io::Result<()> {
    // A test decides when writes finish, so that it doesn't depend on the machine's speed.
    if std::env::var_os("WRITES_WAIT_FOR_STDIN").is_some() {
        tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await?;
    } else {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    ROWS.lock().unwrap().push(name);
    Ok(())
}
