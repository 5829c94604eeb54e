//! Finds the ends of replies (RESP2 and RESP3), and refuses a reply beyond the limits as soon as its header shows that.
//!
//! Each byte is looked at once at most, in whatever pieces the replies arrive.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::liveness::Liveness;

/// The limits of one reply. `.github/CONNECTIONS.md` states them.
const MOST_BYTES: usize = 64 * 1_024 * 1_024;
const MOST_VALUES: usize = 2_000_000;
const DEEPEST: usize = 32;

/// Why a reply is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadReply {
    #[error("the reply is larger than 64 MiB")]
    TooLarge,
    #[error("the reply has more than 2,000,000 values")]
    TooMany,
    #[error("the reply is nested more than 32 levels deep")]
    TooDeep,
    #[error("the reply isn't valid Redis protocol")]
    Malformed,
}

impl BadReply {
    /// The reason in an error of the client library, which keeps only the text.
    pub(crate) fn in_text(text: &str) -> Option<Self> {
        let all = [
            Self::TooLarge,
            Self::TooMany,
            Self::TooDeep,
            Self::Malformed,
        ];
        all.into_iter().find(|bad| text.contains(&bad.to_string()))
    }
}

/// What the next byte is.
#[derive(Clone, Copy, Default)]
enum Next {
    /// The type of a value.
    #[default]
    Type,
    /// Part of a value that ends with its line.
    Line,
    /// Part of the length of a value with this type.
    Length(u8, usize),
    /// One of this many bytes that end a value.
    Rest(usize),
    /// The line feed after the length of an array.
    Feed,
}

/// The position in the replies of one connection.
#[derive(Default)]
pub(crate) struct Framing {
    next: Next,
    /// How many values each open array still lacks, the innermost last.
    open: Vec<usize>,
    /// The bytes of this reply in earlier pieces, and its announced values.
    bytes: usize,
    values: usize,
}

impl Framing {
    /// Takes the next piece. If a reply ends in it, takes only that part, and returns its length.
    pub(crate) fn advance(&mut self, piece: &[u8]) -> Result<Option<usize>, BadReply> {
        let mut rest = piece;
        while let Some((&byte, after)) = rest.split_first() {
            match self.next {
                Next::Type => {
                    self.next = match byte {
                        b'$' | b'*' | b'!' | b'=' | b'~' | b'>' | b'%' | b'|' => {
                            Next::Length(byte, 0)
                        }
                        b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(' => Next::Line,
                        _ => return Err(BadReply::Malformed),
                    };
                    rest = after;
                }
                Next::Line => {
                    let end = rest.iter().position(|byte| *byte == b'\r');
                    if end.is_some() {
                        self.next = Next::Rest(2);
                    }
                    rest = end.and_then(|end| rest.get(end..)).unwrap_or_default();
                }
                Next::Length(kind, length) => {
                    rest = after;
                    self.next = match byte {
                        b'0'..=b'9' if length > MOST_BYTES => return Err(BadReply::TooLarge),
                        b'0'..=b'9' => Next::Length(kind, length * 10 + usize::from(byte - b'0')),
                        b'\r' => self.announced(kind, length, piece.len() - rest.len())?,
                        // the null of RESP2
                        b'-' if matches!(kind, b'$' | b'*') => Next::Line,
                        _ => return Err(BadReply::Malformed),
                    };
                }
                Next::Feed => (self.next, rest) = (Next::Type, after),
                Next::Rest(left) => {
                    let Some(after) = rest.get(left..) else {
                        self.next = Next::Rest(left - rest.len());
                        break;
                    };
                    (self.next, rest) = (Next::Type, after);
                    if self.ends_reply() {
                        let length = piece.len() - rest.len();
                        self.count(length)?;
                        (self.bytes, self.values) = (0, 0);
                        return Ok(Some(length));
                    }
                }
            }
        }
        self.count(piece.len()).map(|()| None)
    }

    fn count(&mut self, bytes: usize) -> Result<(), BadReply> {
        self.bytes += bytes;
        if self.bytes > MOST_BYTES {
            return Err(BadReply::TooLarge);
        }
        Ok(())
    }

    /// Takes the length of a value, after `read` bytes of the current piece.
    fn announced(&mut self, kind: u8, length: usize, read: usize) -> Result<Next, BadReply> {
        let values = match kind {
            b'$' | b'!' | b'=' if self.bytes + read + length > MOST_BYTES => {
                return Err(BadReply::TooLarge);
            }
            // the line feed, the text, and the end of its line
            b'$' | b'!' | b'=' => return Ok(Next::Rest(length + 3)),
            b'%' => length * 2,
            // attributes come before their value
            b'|' => length * 2 + 1,
            _ => length,
        };
        self.values += values;
        if self.values > MOST_VALUES {
            return Err(BadReply::TooMany);
        }
        if self.open.len() >= DEEPEST {
            return Err(BadReply::TooDeep);
        }
        if values == 0 {
            return Ok(Next::Rest(1));
        }
        self.open.push(values);
        Ok(Next::Feed)
    }

    /// Counts a complete value. Returns whether it completes the reply.
    fn ends_reply(&mut self) -> bool {
        while let Some(lacks) = self.open.last_mut() {
            *lacks -= 1;
            if *lacks > 0 {
                return false;
            }
            self.open.pop();
        }
        true
    }
}

/// A stream that fails at a reply beyond the limits. The client library has no limit on the size.
pub(super) struct Limited<S> {
    stream: S,
    framing: Framing,
    /// Whether the value that is arriving is a pushed message. `None` between two values.
    is_push: Option<bool>,
    liveness: Option<Arc<Liveness>>,
}

impl<S> Limited<S> {
    pub(super) fn new(stream: S) -> Self {
        Self::reporting_to(stream, None)
    }

    /// Any part of a reply counts as a sign of life, even if nobody awaits it any more. A pushed
    /// message doesn't, because it also arrives if the network only loses our requests.
    pub(super) fn reporting_to(stream: S, liveness: Option<Arc<Liveness>>) -> Self {
        Self {
            stream,
            framing: Framing::default(),
            is_push: None,
            liveness,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Limited<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        let mut checked = before;
        let mut has_reply = false;
        while let Some(piece @ [first, ..]) = buffer.filled().get(checked..) {
            has_reply |= !*self.is_push.get_or_insert(*first == b'>');
            match self.framing.advance(piece) {
                Ok(Some(length)) => {
                    checked += length;
                    self.is_push = None;
                }
                Ok(None) => checked += piece.len(),
                Err(bad) => {
                    buffer.set_filled(before);
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, bad)));
                }
            }
        }
        if has_reply && let Some(liveness) = &self.liveness {
            liveness.silence.end();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Limited<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first(input: &str) -> Result<Option<usize>, BadReply> {
        Framing::default().advance(input.as_bytes())
    }

    #[test]
    fn replies_end_at_the_same_place_in_whatever_pieces_they_arrive() {
        let mut framing = Framing::default();
        for reply in [
            "+OK\r\n",
            "-ERR no\r\n",
            ":-5\r\n",
            "$-1\r\n",
            "*-1\r\n",
            "$0\r\n\r\n",
            "$5\r\na\r\nb\n\r\n",
            "*0\r\n",
            "*3\r\n:1\r\n*1\r\n$1\r\nx\r\n$-1\r\n",
            "%1\r\n+a\r\n~2\r\n_\r\n#t\r\n",
            "|1\r\n+ttl\r\n:3\r\n*1\r\n,1.5\r\n",
            ">2\r\n$7\r\nmessage\r\n=5\r\ntxt:a\r\n",
        ] {
            redis::parse_redis_value(reply.as_bytes()).unwrap();
            let whole = format!("{reply}+next\r\n");
            for cut in 0..reply.len() {
                let (one, other) = whole.as_bytes().split_at(cut);
                assert_eq!(framing.advance(one), Ok(None), "{cut} bytes of {reply:?}");
                assert_eq!(framing.advance(other), Ok(Some(reply.len() - cut)));
            }
        }
        for odd in ["x\r\n", "$x\r\n", "*y\r\n", "\r\n", "\n", "!-1\r\n"] {
            assert_eq!(first(odd), Err(BadReply::Malformed), "{odd:?}");
        }
    }

    #[test]
    fn a_reply_beyond_a_limit_is_refused_at_its_header() {
        assert_eq!(first("$67000000\r\n"), Ok(None));
        assert_eq!(first("$67108864\r\n"), Err(BadReply::TooLarge));
        assert_eq!(first("$99999999999999999999999"), Err(BadReply::TooLarge));
        assert_eq!(first("*2000000\r\n"), Ok(None));
        assert_eq!(first("*2000000\r\n*1\r\n"), Err(BadReply::TooMany));
        assert_eq!(first("%1000001\r\n"), Err(BadReply::TooMany));
        assert_eq!(first(&"*1\r\n".repeat(32)), Ok(None));
        assert_eq!(first(&"*1\r\n".repeat(33)), Err(BadReply::TooDeep));
    }

    #[test]
    fn a_line_without_an_end_is_refused_at_the_limit() {
        let (mut framing, piece) = (Framing::default(), vec![b'+'; MOST_BYTES / 64]);
        for _ in 0..64 {
            assert_eq!(framing.advance(&piece), Ok(None));
        }
        assert_eq!(framing.advance(b"+"), Err(BadReply::TooLarge));
    }
}
