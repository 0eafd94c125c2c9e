//! Proxies in front of a further listener of each broker, which hold one chosen request of a command.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use anyhow::{Context, Result};
use ottla_e2e::node::{Node, free_ports};
use ottla_e2e::wire;

/// The API keys that must still pass, and the receiver of the request with the last one.
type Trap = (&'static [i16], Sender<Held>);

/// The proxies of a cluster.
#[derive(Default)]
pub struct Gate {
    addresses: Vec<String>,
    trap: Arc<Mutex<Option<Trap>>>,
}

/// A request that its broker has not received. Dropping it closes its connection.
pub struct Held(Sender<()>);

impl Held {
    pub fn pass(self) {
        let _ = self.0.send(());
    }
}

impl Gate {
    /// Adds a listener to a node that has not started, and advertises a proxy for it.
    pub fn install(&mut self, node: &Node) -> Result<()> {
        let (proxy, [gated]) = (TcpListener::bind("127.0.0.1:0")?, free_ports()?);
        let address = proxy.local_addr()?;
        let others = format!("PLAINTEXT://{},CONTROLLER://{}", node.address(), node.controller());
        writeln!(
            fs::File::options().append(true).open(node.properties())?,
            "listeners={others},GATED://{gated}\n\
             advertised.listeners={others},GATED://{address}\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,GATED:PLAINTEXT"
        )?;
        self.addresses.push(address.to_string());
        let trap = Arc::clone(&self.trap);
        thread::spawn(move || {
            for client in proxy.incoming().flatten() {
                let trap = Arc::clone(&trap);
                // The client sees a broker that is down as a closed connection.
                thread::spawn(move || serve(&client, gated, &trap));
            }
        });
        Ok(())
    }

    pub fn bootstrap(&self) -> String {
        self.addresses.join(",")
    }

    /// Waits for requests with these API keys in this order, among others, and holds the last one.
    pub fn hold(&self, keys: &'static [i16]) -> Receiver<Held> {
        let (sender, held) = mpsc::channel();
        *self.trap.lock().expect("trap lock") = Some((keys, sender));
        held
    }
}

fn serve(client: &TcpStream, broker: SocketAddr, trap: &Mutex<Option<Trap>>) -> Result<()> {
    let broker = TcpStream::connect(broker)?;
    client.set_nodelay(true).and(broker.set_nodelay(true))?;
    thread::scope(|scope| {
        scope.spawn(|| {
            let _ = io::copy(&mut &broker, &mut &*client);
            client.shutdown(Shutdown::Both)
        });
        while forward_request(client, &broker, trap).is_ok() {}
        Ok(broker.shutdown(Shutdown::Both)?)
    })
}

fn forward_request(mut client: &TcpStream, mut broker: &TcpStream, trap: &Mutex<Option<Trap>>) -> Result<()> {
    let mut length = [0; 4];
    client.read_exact(&mut length)?;
    let mut request = vec![0; u32::from_be_bytes(length) as usize];
    client.read_exact(&mut request)?;
    let key = wire::Cursor(&request).i16()?;
    let sprung = trap.lock().expect("trap lock").take_if(|(keys, _)| {
        *keys = keys.strip_prefix(&[key]).unwrap_or(keys);
        keys.is_empty()
    });
    if let Some((_, test)) = sprung {
        let (held, passed) = mpsc::channel();
        test.send(Held(held)).ok().and_then(|()| passed.recv().ok()).context("the request is dropped")?;
    }
    Ok(broker.write_all(&wire::framed(&request))?)
}
