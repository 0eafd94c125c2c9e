//! The static binary resolves host names without the modules of glibc's name service switch.

use std::fs::File;
use std::net::UdpSocket;
use std::os::fd::AsFd;
use std::thread;

use anyhow::{Context, Result, ensure};
use ottla_e2e::network::Network;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::image::{Image, READY};
use super::pass_record;

/// The only name that the DNS server knows, as it is encoded in a query.
const KNOWN_NAME: &[u8] = b"\x05kafka\x04data\x04test\x00";
/// A record of type A for the name in the question, with the address 127.0.0.1.
const ANSWER: [u8; 16] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 1];

/// The client bootstraps through DNS with a search domain, and the node advertises a name from `/etc/hosts`.
pub fn resolves_names_without_libraries() -> Result<()> {
    let (image, network) = (Image::unpack()?, Network::make(1)?);
    let container = image.container(&network, 1, &["from-hosts".into()])?;
    let libraries = container.shell("find / -xdev -name '*.so*'")?;
    ensure!(libraries.is_empty(), "the binary is not static:\n{libraries}");
    container.write("/etc/resolv.conf", "nameserver 127.0.0.1\nsearch other.test data.test\n")?;
    // A binary that follows this file fails to load the module, and resolves nothing.
    container.write("/etc/nsswitch.conf", "hosts: mdns4_minimal [UNAVAIL=return] files dns\n")?;
    let socket = bind_in(&network.namespace(1))?;
    thread::spawn(move || serve_dns(&socket));

    let mut node = image.start(
        &container,
        &[
            "KAFKA_NODE_ID=1",
            "KAFKA_PROCESS_ROLES=broker,controller",
            "KAFKA_LISTENERS=PLAINTEXT://:7092,CONTROLLER://from-hosts:7093",
            "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://from-hosts:7092",
            "KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER",
            "KAFKA_CONTROLLER_QUORUM_VOTERS=1@from-hosts:7093",
            "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1",
        ],
    )?;
    node.wait_for(READY)?;
    pass_record(&container, "-b kafka:7092")?;
    let error =
        container.shell("ottla topics list -b unknown:7092").err().context("an unknown name resolves")?;
    ensure!(error.to_string().contains("exit status: 3"), "{error}");
    node.stop()
}

/// Opens the DNS port on the loopback interface of a network namespace.
fn bind_in(namespace: &str) -> Result<UdpSocket> {
    let file = File::open(format!("/run/netns/{namespace}"))?;
    let bind = move || -> Result<UdpSocket> {
        move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))?;
        Ok(UdpSocket::bind("127.0.0.1:53")?)
    };
    thread::spawn(bind).join().expect("binding does not panic")
}

fn serve_dns(socket: &UdpSocket) {
    let mut buffer = [0; 512];
    while let Ok((length, client)) = socket.recv_from(&mut buffer) {
        let mut message = buffer[..length].to_vec();
        // The question follows a header of 12 bytes: the name, the type and the class.
        let question_type = message[12..].strip_prefix(KNOWN_NAME).map(|rest| rest[1]);
        // Mark the message as a response from a recursive server. Code 3 means that the name does not exist.
        message[2] |= 0x80;
        message[3] = 0x80 | if question_type.is_some() { 0 } else { 3 };
        if question_type == Some(1) {
            message[7] = 1;
            message.extend(ANSWER);
        }
        let _ = socket.send_to(&message, client);
    }
}
