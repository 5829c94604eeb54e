//! Test helpers for the examples' HTTP client.

use examples::{Call, Response};
use tests::timing;

/// How a client disconnects.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Close {
    /// A normal close: the client sends no more data.
    Fin,
    /// A reset, as when a client crashes or closes with unread data.
    Rst,
}

/// What a test does with a request in flight.
pub(crate) trait Outcome {
    /// Closes the connection.
    fn close(self, how: Close);
    /// Returns the response, and asserts its status.
    async fn expect(self, status: u16) -> Response;
    /// Returns the response, and asserts its status and the name of its problem.
    async fn expect_problem(self, status: u16, name: &str) -> Response;
}

impl Outcome for Call {
    fn close(self, how: Close) {
        match how {
            Close::Fin => {}
            Close::Rst => self.stream.set_zero_linger().expect("an open socket"),
        }
        drop(self);
    }

    async fn expect(self, status: u16) -> Response {
        let response = timing::soon("the response", self.response())
            .await
            .expect("a response");
        assert_eq!(response.status, status, "{response:?}");
        response
    }

    async fn expect_problem(self, status: u16, name: &str) -> Response {
        let response = self.expect(status).await;
        assert_eq!(
            response.header("content-type"),
            Some("application/problem+json")
        );
        let problem: serde_json::Value = serde_json::from_str(&response.content).expect("JSON");
        let field = |name| {
            problem
                .get(name)
                .unwrap_or_else(|| panic!("no {name} in {problem}"))
        };
        assert_eq!(field("type"), &format!("urn:problem-type:{name}"));
        assert_eq!(field("status"), status);
        response
    }
}
