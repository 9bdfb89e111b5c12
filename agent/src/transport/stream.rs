//! An open connection, with or without TLS.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::{
    client::legacy::connect::{Connected, Connection},
    rt::TokioIo,
};
use tokio::{
    io::{AsyncBufRead, BufStream},
    net::TcpStream,
};
use tokio_rustls::client::TlsStream;

/// A write of this size is probably followed by more.
const BULK_WRITE_BYTES: usize = 12 << 10;

/// An open connection.
pub struct Stream {
    transport: Transport,
    /// Whether the next flush lets the other tasks run first, so that their further chunks share its system call.
    defers_flush: bool,
}

enum Transport {
    Plain(TokioIo<TcpStream>),
    Tls(Box<TokioIo<TlsStream<BufStream<TcpStream>>>>),
}

impl Stream {
    pub(super) fn plain(stream: TcpStream) -> Self {
        Self {
            transport: Transport::Plain(TokioIo::new(stream)),
            defers_flush: false,
        }
    }

    pub(super) fn tls(stream: TlsStream<BufStream<TcpStream>>) -> Self {
        Self {
            transport: Transport::Tls(Box::new(TokioIo::new(stream))),
            defers_flush: false,
        }
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        match &self.transport {
            Transport::Tls(stream) if stream.inner().get_ref().1.alpn_protocol() == Some(b"h2") => {
                Connected::new().negotiated_h2()
            }
            _ => Connected::new(),
        }
    }
}

macro_rules! delegate {
    ($self:ident, $stream:ident => $call:expr) => {
        match &mut $self.get_mut().transport {
            Transport::Plain($stream) => {
                let $stream = Pin::new($stream);
                $call
            }
            Transport::Tls($stream) => {
                let $stream = Pin::new(&mut **$stream);
                $call
            }
        }
    };
}

impl Read for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.get_mut().transport {
            Transport::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            Transport::Tls(stream) => read_records(Pin::new(stream.inner_mut()), cx, buffer),
        }
    }
}

/// Reads all the TLS records that have arrived, where `poll_read` would read one. A bulk stream then has fewer and larger chunks.
fn read_records(
    mut stream: Pin<&mut impl AsyncBufRead>,
    cx: &mut Context<'_>,
    mut buffer: ReadBufCursor<'_>,
) -> Poll<io::Result<()>> {
    ready!(stream.as_mut().poll_fill_buf(cx))?;
    // An error must not discard the records before it. TLS reports a broken connection again at the next read.
    while buffer.remaining() > 0
        && let Poll::Ready(Ok(record @ [_, ..])) = stream.as_mut().poll_fill_buf(cx)
    {
        let count = record.len().min(buffer.remaining());
        buffer.put_slice(&record[..count]);
        stream.as_mut().consume(count);
    }
    Poll::Ready(Ok(()))
}

impl Write for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        delegate!(self, stream => stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.as_mut();
        let written = ready!(delegate!(this, stream => stream.poll_write_vectored(cx, slices)))?;
        self.defers_flush = written >= BULK_WRITE_BYTES;
        Poll::Ready(Ok(written))
    }

    /// Without vectored writes, HTTP/2 sends each large frame in two TLS records.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.defers_flush) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        delegate!(self, stream => stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self, stream => stream.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use bytes::Bytes;
    use hyper::rt::ReadBuf;
    use tokio_util::io::StreamReader;

    use super::*;

    #[test]
    fn records_are_joined_and_an_error_comes_after_them() {
        let records = ["ab", "cd", "ef"].map(|text| Ok(Bytes::from(text)));
        let broken = std::iter::repeat_with(|| Err(io::Error::from(io::ErrorKind::UnexpectedEof)));
        let mut stream =
            StreamReader::new(futures::stream::iter(records.into_iter().chain(broken)));
        let mut read = || {
            let mut bytes = [0; 5];
            let (mut buffer, mut cx) =
                (ReadBuf::new(&mut bytes), Context::from_waker(Waker::noop()));
            read_records(Pin::new(&mut stream), &mut cx, buffer.unfilled())
                .map_ok(|()| buffer.filled().to_vec())
                .map_err(|error| error.kind())
        };
        assert_eq!(read(), Poll::Ready(Ok(b"abcde".to_vec())));
        assert_eq!(read(), Poll::Ready(Ok(b"f".to_vec())));
        assert_eq!(read(), Poll::Ready(Err(io::ErrorKind::UnexpectedEof)));
    }
}
