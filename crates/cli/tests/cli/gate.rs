//! A proxy before a client port. It holds back the requests of a command, so that a test can kill it or slow it down.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use crate::support::{Ended, OneServer, TEST_TIMEOUT, run};

/// The size of a piece of the requests. The piece passes when the sender is dropped.
type Held = (usize, mpsc::Sender<()>);

#[derive(Clone, Default)]
pub(crate) struct Gate(Arc<Mutex<Option<mpsc::Sender<Held>>>>);

impl Gate {
    /// Starts a server whose clients all pass the gate.
    pub(crate) fn with_server() -> (Self, OneServer) {
        Self::with_arguments(&[])
    }

    /// The same, with further arguments for `serve`.
    pub(crate) fn with_arguments(arguments: &[&str]) -> (Self, OneServer) {
        let (gate, listener) = (Self::default(), TcpListener::bind("127.0.0.1:0").unwrap());
        let one = OneServer::start_planned(|plan| {
            plan.serve_arguments.extend(arguments.iter().map(Into::into));
            plan.members[0].client_address = listener.local_addr().unwrap().to_string();
            let (gate, server) = (gate.clone(), plan.members[0].client_listen);
            // The thread ends with the test process.
            thread::spawn(move || {
                for client in listener.incoming() {
                    let gate = gate.clone();
                    thread::spawn(move || gate.relay(&client?, &TcpStream::connect(server)?));
                }
            });
        });
        (gate, one)
    }

    /// Runs a command, and kills it once `is_due` for the number of bytes that it has sent. Each request waits for that
    /// decision.
    pub(crate) fn kill_when(&self, command: &mut Command, is_due: impl Fn(usize) -> bool) {
        let (sender, pieces) = mpsc::channel();
        *self.0.lock().unwrap() = Some(sender);
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap();
        let mut sent_bytes = 0;
        let held = std::iter::from_fn(|| pieces.recv_timeout(TEST_TIMEOUT).ok()).find(|(bytes, _)| {
            sent_bytes += bytes;
            is_due(sent_bytes)
        });
        child.kill().unwrap();
        assert_eq!(child.wait().unwrap().code(), None, "the command ended before it was killed");
        assert!(held.is_some(), "the command stalled after {sent_bytes} bytes");
    }

    /// Runs a command over a link with this rate.
    pub(crate) fn run_slowly(&self, command: &mut Command, bytes_per_ms: u64) -> Ended {
        let (sender, pieces) = mpsc::channel();
        *self.0.lock().unwrap() = Some(sender);
        thread::spawn(move || {
            for (bytes, _held) in pieces {
                thread::sleep(Duration::from_micros(1000 * bytes as u64 / bytes_per_ms));
            }
        });
        let ended = run(command);
        *self.0.lock().unwrap() = None;
        ended
    }

    fn relay(&self, mut client: &TcpStream, mut server: &TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let test = self.0.lock().unwrap().clone();
        thread::scope(|scope| {
            scope.spawn(move || {
                let _reset = io::copy(&mut server, &mut client);
                client.shutdown(Shutdown::Both)
            });
            let mut piece = [0; 16 << 10];
            while let Ok(bytes @ 1..) = client.read(&mut piece) {
                let (pass, passed) = mpsc::channel();
                if test.as_ref().is_some_and(|test| test.send((bytes, pass)).is_ok()) {
                    let _dropped = passed.recv();
                }
                if server.write_all(&piece[..bytes]).is_err() {
                    break;
                }
            }
            server.shutdown(Shutdown::Both)
        })
    }
}
