//! What a client may take of the server.

use std::time::Duration;

/// Sizes, counts and times that bound every client. The defaults serve a fleet of some ten thousand agents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Open connections; further ones are closed at once.
    pub max_connections: usize,
    /// Streams of one HTTP/2 connection at a time.
    pub max_streams: u32,
    /// Requests of one [lane](super::Lane) that are being handled at a time, watches aside; further ones wait.
    pub max_in_flight: usize,
    /// Requests of one lane that wait; further ones are answered 429.
    pub max_waiting: usize,
    /// Requests of one identity that are being handled or wait, heartbeats apart; further ones are answered 429. 0: any number.
    pub max_in_flight_per_identity: usize,
    /// Requests a second of one identity, watches included, over some seconds; further ones are answered 429. 0: any number.
    pub max_rate_per_identity: usize,
    /// How long a request waits at most before it is answered 429.
    pub max_wait: Duration,
    /// The same for what agents send beside heartbeats. They give up after 15 s, and a place does not end the waiting: when
    /// more comes than can be done, a long queue leaves only such work to do as nobody waits for any more.
    pub max_wait_of_agents: Duration,
    /// Open watches; further ones are answered 429.
    pub max_watches: usize,
    /// The body of a request, in bytes; more is answered 413.
    pub max_body: usize,
    /// Path and query of a request, in bytes; more is answered 414.
    pub max_url: usize,
    /// The headers of a request, in bytes.
    pub max_headers: u32,
    /// For a TLS handshake.
    pub handshake_timeout: Duration,
    /// For the head of an HTTP/1.1 request, and how long such a connection may be idle.
    pub header_timeout: Duration,
    /// For a request, its body included; watches aside.
    pub request_timeout: Duration,
    /// How often an idle HTTP/2 connection is asked whether it still is there.
    pub ping_interval: Duration,
    /// How long it may take to answer.
    pub ping_timeout: Duration,
    /// How long requests may go on after the server was told to stop.
    pub drain_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_connections: 50_000,
            max_streams: 250,
            max_in_flight: 1_000,
            max_waiting: 10_000,
            max_in_flight_per_identity: 250,
            max_rate_per_identity: 500,
            max_wait: Duration::from_secs(10),
            max_wait_of_agents: Duration::from_secs(2),
            max_watches: 200_000,
            max_body: 3 * 1024 * 1024,
            max_url: 8 * 1024,
            max_headers: 32 * 1024,
            handshake_timeout: Duration::from_secs(10),
            header_timeout: Duration::from_mins(1),
            request_timeout: Duration::from_mins(1),
            ping_interval: Duration::from_secs(30),
            ping_timeout: Duration::from_secs(20),
            drain_timeout: Duration::from_secs(20),
        }
    }
}
