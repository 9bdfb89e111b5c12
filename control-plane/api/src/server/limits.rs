//! The server's limits on connections and requests.

use std::time::Duration;

/// The size, concurrency and time limits for clients. The defaults suit a fleet of about ten thousand agents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of open connections. Further ones are closed at once.
    pub max_connections: usize,
    /// The maximum number of concurrent streams on one HTTP/2 connection.
    pub max_streams: u32,
    /// The maximum number of in-flight requests in each [priority level](super::PriorityLevel), except watches. More are queued.
    pub max_in_flight: usize,
    /// The maximum number of queued requests in each priority level. Further ones get a 429.
    pub max_waiting: usize,
    /// The maximum of one user's in-flight and queued requests; heartbeats count separately. Further ones get a 429. 0 disables.
    pub max_in_flight_per_identity: usize,
    /// The maximum requests per second of one user, including watches, with a 4 s burst. Further ones get a 429. 0 disables.
    pub max_rate_per_identity: usize,
    /// How long a request may queue before it gets a 429.
    pub max_wait: Duration,
    /// `max_wait` for agents' requests other than heartbeats. Agents time out after 15 s, which includes processing time. Under
    /// overload, a long queue would leave the server processing only requests whose clients have given up.
    pub max_wait_of_agents: Duration,
    /// The maximum number of open watches. Further ones get a 429.
    pub max_watches: usize,
    /// The maximum size of a request body, in bytes. A larger one gets a 413.
    pub max_body: usize,
    /// The maximum length of the path and query, in bytes. A longer one gets a 414.
    pub max_url: usize,
    /// The maximum size of the request headers, in bytes.
    pub max_headers: u32,
    /// The timeout of a TLS handshake.
    pub handshake_timeout: Duration,
    /// The timeout for reading the headers of an HTTP/1.1 request, which is also the idle timeout of such a connection.
    pub header_timeout: Duration,
    /// The timeout of a request, including reading its body. It does not apply to watch streams.
    pub request_timeout: Duration,
    /// The interval of keep-alive pings on an idle HTTP/2 connection.
    pub ping_interval: Duration,
    /// The timeout of a keep-alive ping.
    pub ping_timeout: Duration,
    /// How long in-flight requests may continue after shutdown begins.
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
            max_url: 60 * 1024,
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
