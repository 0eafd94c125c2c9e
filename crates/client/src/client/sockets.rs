//! Applies `send.buffer.bytes` and `receive.buffer.bytes` to the client's sockets.

use std::io;

use ottla_transport::{BoundPort, ListenError, ListenOptions, Network, Pending, Stream, Tcp};
use socket2::SockRef;

use crate::config::ClientConfig;

/// TCP with the configured buffer sizes. Where a size is not configured, the kernel tunes it for each connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sockets {
    send_buffer_bytes: Option<usize>,
    receive_buffer_bytes: Option<usize>,
}

impl Sockets {
    pub fn new(config: &ClientConfig) -> Self {
        let bytes = |name| usize::try_from(config.int(name)).ok();
        Self {
            send_buffer_bytes: bytes("send.buffer.bytes"),
            receive_buffer_bytes: bytes("receive.buffer.bytes"),
        }
    }
}

impl Network for Sockets {
    fn bind<'a>(
        &'a self,
        options: ListenOptions<'a>,
    ) -> Pending<'a, Result<Box<dyn BoundPort>, ListenError>> {
        Tcp.bind(options)
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Pending<'a, io::Result<Stream>> {
        Box::pin(async move {
            let stream = Tcp.connect(host, port).await?;
            if let Stream::Tcp(socket) = &stream {
                let socket = SockRef::from(socket);
                self.send_buffer_bytes.map_or(Ok(()), |bytes| socket.set_send_buffer_size(bytes))?;
                self.receive_buffer_bytes.map_or(Ok(()), |bytes| socket.set_recv_buffer_size(bytes))?;
            }
            Ok(stream)
        })
    }
}
