//! One port on both loopback addresses, because `localhost` resolves to either.

use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::task::Poll;

use crate::network::congestion::CongestionControl;
use crate::network::listener::ListenError;
use crate::network::{Acceptor, BoundPort, ListenOptions, Network, Pending, Stream};

/// The same port on 127.0.0.1 and on `::1`.
#[derive(Debug)]
struct Both<T> {
    ipv4: T,
    ipv6: T,
}

/// Binds a port. If the address is 127.0.0.1, it also tries to bind the same port on `::1`, which may fail.
///
/// The second result is an error for the caller to log. It is set if the port was configured explicitly and another
/// process has it on `::1`, because that process then gets some of the clients of `localhost`. A machine without IPv6
/// causes no such error.
pub async fn bind_both_loopbacks(
    network: &dyn Network,
    options: ListenOptions<'_>,
) -> Result<(Box<dyn BoundPort>, Option<ListenError>), ListenError> {
    let ipv4 = network.bind(options).await?;
    let Some(address) = ipv4.local_addr().ok().filter(|it| it.ip() == Ipv4Addr::LOCALHOST) else {
        return Ok((ipv4, None));
    };
    Ok(match network.bind(ListenOptions { host: "::1", port: address.port(), ..options }).await {
        Ok(ipv6) => (Box::new(Both { ipv4, ipv6 }), None),
        Err(error @ ListenError::InUse { .. }) if options.port != 0 => (ipv4, Some(error)),
        Err(_) => (ipv4, None),
    })
}

impl BoundPort for Both<Box<dyn BoundPort>> {
    fn set_congestion_control(&mut self, control: &CongestionControl) {
        self.ipv4.set_congestion_control(control);
        self.ipv6.set_congestion_control(control);
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.ipv4.local_addr()
    }

    fn listen(self: Box<Self>) -> Result<Box<dyn Acceptor>, ListenError> {
        let ipv4 = self.ipv4.listen()?;
        Ok(match self.ipv6.listen() {
            Ok(ipv6) => Box::new(Both { ipv4, ipv6 }),
            Err(_) => ipv4,
        })
    }
}

impl Acceptor for Both<Box<dyn Acceptor>> {
    fn accept(&self) -> Pending<'_, io::Result<(Stream, SocketAddr)>> {
        let mut ipv4 = self.ipv4.accept();
        let mut ipv6 = self.ipv6.accept();
        Box::pin(poll_fn(move |context| match ipv4.as_mut().poll(context) {
            Poll::Pending => ipv6.as_mut().poll(context),
            accepted => accepted,
        }))
    }
}
