//! As much of a SPDY/3.1 server as exec and port-forward need. Clients of Kubernetes use no flow control.
//!
//! The headers of streams are not decoded. Clients open their streams in a fixed order, which says what each is for.

use std::io::{self, Write as _};

use flate2::{Compression, write::ZlibEncoder};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

const SYN_STREAM: u32 = 0x8003_0001;
const SYN_REPLY: u32 = 0x8003_0002;
const PING: u32 = 0x8003_0006;
const CONTROL: u32 = 1 << 31;
const FIN: u32 = 1 << 24;

/// What a client did.
pub enum Event {
    Opened(u32),
    /// The stream, its bytes, and whether they are the last.
    Data(u32, Vec<u8>, bool),
}

pub struct Session<S> {
    connection: S,
    headers: ZlibEncoder<Vec<u8>>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Session<S> {
    pub fn new(connection: S) -> Self {
        Self {
            connection,
            headers: ZlibEncoder::new(Vec::new(), Compression::none()),
        }
    }

    /// Returns the next event. Streams are accepted and pings are answered.
    pub async fn next(&mut self) -> io::Result<Event> {
        loop {
            let (kind, size) = (
                self.connection.read_u32().await?,
                self.connection.read_u32().await?,
            );
            let mut payload = vec![0; (size % FIN) as usize];
            self.connection.read_exact(&mut payload).await?;
            match (kind, payload.first_chunk().copied()) {
                (SYN_STREAM, Some(id)) => {
                    self.headers.write_all(&[0; 4])?;
                    self.headers.flush()?;
                    let reply = [&id[..], &std::mem::take(self.headers.get_mut())].concat();
                    self.send(SYN_REPLY, &reply, false).await?;
                    return Ok(Event::Opened(u32::from_be_bytes(id)));
                }
                (PING, _) => self.send(PING, &payload, false).await?,
                (..CONTROL, _) => return Ok(Event::Data(kind, payload, size & FIN != 0)),
                _ => {}
            }
        }
    }

    /// Sends bytes on a stream.
    pub async fn send(&mut self, stream: u32, bytes: &[u8], is_last: bool) -> io::Result<()> {
        let size =
            u32::try_from(bytes.len()).map_err(io::Error::other)? | if is_last { FIN } else { 0 };
        self.connection
            .write_all(&[&stream.to_be_bytes(), &size.to_be_bytes(), bytes].concat())
            .await?;
        self.connection.flush().await
    }
}
