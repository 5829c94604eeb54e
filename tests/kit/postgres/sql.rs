//! A blocking client for PostgreSQL, for tests that look behind the library. The server must trust it.

use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;

use crate::timing;

/// One connection.
#[derive(Debug)]
pub struct Sql(BufReader<TcpStream>);

impl Sql {
    /// Connects to a port of 127.0.0.1.
    pub fn connect(port: u16, role: &str, database: &str) -> io::Result<Self> {
        Self::log_in(port, &format!("user\0{role}\0database\0{database}\0"))
    }

    /// `parameters` has a zero byte after each name and each value.
    pub(super) fn log_in(port: u16, parameters: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timing::timeout() * 3))?;
        let mut sql = Self(BufReader::new(stream));
        let login = format!("\0\x03\0\0{parameters}\0");
        sql.send(b"", login.as_bytes())?;
        sql.replies().map(|_| sql)
    }

    /// Runs statements. Returns their rows, with `|` between the columns.
    pub fn attempt(&mut self, statements: &str) -> io::Result<Vec<String>> {
        self.send(b"Q", format!("{statements}\0").as_bytes())?;
        self.replies()
    }

    /// The same for statements that must succeed.
    #[track_caller]
    pub fn run(&mut self, statements: &str) -> Vec<String> {
        match self.attempt(statements) {
            Ok(rows) => rows,
            Err(error) => panic!("{statements}: {error}"),
        }
    }

    /// The only value that a statement returns.
    #[track_caller]
    pub fn value<T: std::str::FromStr>(&mut self, statement: &str) -> T {
        let text = self.run(statement).concat();
        (text.parse().ok()).unwrap_or_else(|| panic!("{statement}: {text:?}"))
    }

    /// Waits until a condition in SQL is true.
    #[track_caller]
    pub fn until(&mut self, condition: &str) {
        timing::block_until(condition, timing::timeout(), || {
            let is_true = self.run(&format!("SELECT {condition}")) == ["t"];
            if !is_true {
                timing::block(timing::tick());
            }
            is_true
        });
    }

    /// Sends one message of the protocol.
    pub fn send(&mut self, kind: &[u8], content: &[u8]) -> io::Result<()> {
        let length = u32::try_from(content.len() + 4).map_err(io::Error::other)?;
        self.0
            .get_mut()
            .write_all(&[kind, &length.to_be_bytes(), content].concat())
    }

    fn replies(&mut self) -> io::Result<Vec<String>> {
        let (mut rows, mut error) = (Vec::new(), None);
        loop {
            let mut head = [0; 5];
            if let Err(ended) = self.0.read_exact(&mut head) {
                return Err(error.unwrap_or(ended));
            }
            let [kind, length @ ..] = head;
            let mut content = vec![0; (u32::from_be_bytes(length) as usize).saturating_sub(4)];
            self.0.read_exact(&mut content)?;
            match kind {
                b'D' => rows.push(columns(content.get(2..).unwrap_or_default()).join("|")),
                b'E' => {
                    error = Some(io::Error::other(
                        String::from_utf8_lossy(&content).replace('\0', " "),
                    ))
                }
                b'Z' => return error.map_or(Ok(rows), Err),
                _ => {}
            }
        }
    }
}

/// NULL becomes an empty text.
fn columns(mut row: &[u8]) -> Vec<String> {
    let mut columns = Vec::new();
    while let Some((length, rest)) = row.split_first_chunk() {
        let text;
        (text, row) = rest.split_at(usize::try_from(i32::from_be_bytes(*length)).unwrap_or(0));
        columns.push(String::from_utf8_lossy(text).into_owned());
    }
    columns
}
