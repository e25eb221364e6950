//! Clients that neither retry nor keep the replies.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Barrier;
use std::time::Duration;

/// A large write may wait for several others.
const REPLY_TIMEOUT: Duration = Duration::from_secs(600);

/// A slow reader takes a step of this size after each pause. That is often enough not to count as stalled.
const SLOW_STEP: (usize, Duration) = (512 << 10, Duration::from_millis(100));

pub(super) struct Ports {
    /// Whether responses are read at the pace of [`SLOW_STEP`].
    pub(super) is_slow: bool,
    pub(super) client: String,
    pub(super) redis: String,
    pub(super) etcd: String,
}

/// Encoded Redis commands.
#[derive(Default)]
pub(super) struct Commands {
    bytes: Vec<u8>,
    count: usize,
}

impl Commands {
    fn add(mut self, words: &[&str]) -> Self {
        write!(self.bytes, "*{}\r\n", words.len()).unwrap();
        words.iter().for_each(|word| write!(self.bytes, "${}\r\n{word}\r\n", word.len()).unwrap());
        Self { count: self.count + 1, ..self }
    }
}

/// Commas separate commands, and spaces their arguments.
pub(super) fn command(lines: &str) -> Commands {
    lines.split(',').fold(Commands::default(), |all, line| all.add(&Vec::from_iter(line.trim().split(' '))))
}

pub(super) fn script(code: &str) -> Commands {
    Commands::default().add(&["EVAL", code, "0"])
}

fn connect(address: &str) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(REPLY_TIMEOUT))?;
    Ok(socket)
}

struct Paced<'a> {
    socket: &'a TcpStream,
    is_slow: bool,
    step_bytes: usize,
}

impl Read for Paced<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.is_slow && self.step_bytes >= SLOW_STEP.0 {
            std::thread::sleep(SLOW_STEP.1);
            self.step_bytes = 0;
        }
        self.socket.read(buffer).inspect(|bytes| self.step_bytes += bytes)
    }
}

fn line(input: &mut impl BufRead) -> io::Result<String> {
    input.lines().next().ok_or(io::ErrorKind::UnexpectedEof)?
}

/// Reads a reply, and returns its first line.
fn reply(input: &mut impl BufRead) -> io::Result<String> {
    let first = line(input)?;
    match (&first[..1], first[1..].parse::<u64>()) {
        ("$", Ok(bytes)) => {
            io::copy(&mut input.by_ref().take(bytes), &mut io::sink())?;
            assert_eq!(line(input)?, "");
        }
        ("*", Ok(count)) => (0..count).try_for_each(|_| reply(input).map(drop))?,
        _ => {}
    }
    Ok(first)
}

impl Ports {
    fn input<'a>(&self, socket: &'a TcpStream) -> BufReader<Paced<'a>> {
        BufReader::new(Paced { socket, is_slow: self.is_slow, step_bytes: 0 })
    }

    /// Returns the first error, or else the first line of the last reply.
    pub(super) fn ask(&self, commands: &Commands) -> io::Result<String> {
        let socket = connect(&self.redis)?;
        let mut input = self.input(&socket);
        std::thread::scope(|scope| {
            // A client that reads nothing meanwhile would count as stalled. If the write fails, so does the read.
            scope.spawn(|| drop((&socket).write_all(&commands.bytes)));
            (0..commands.count).try_fold(String::new(), |kept, _| {
                reply(&mut input).map(|next| if kept.starts_with('-') { kept } else { next })
            })
        })
    }

    /// Sends JSON, or `GET` without a body. Returns the status, after the first `bytes_max` of the response.
    pub(super) fn http(&self, path: &str, json: &str, bytes_max: u64) -> io::Result<String> {
        let mut socket = connect(if path.starts_with("/v3/") { &self.etcd } else { &self.client })?;
        let (kind, prefix) = match path.ends_with("/Scan") || path.ends_with("/Watch") {
            true => ("connect+json", [&[0][..], &u32::try_from(json.len()).unwrap().to_be_bytes()].concat()),
            false => ("json", Vec::new()),
        };
        let (method, bytes) = (if json.is_empty() { "GET" } else { "POST" }, prefix.len() + json.len());
        let head = format!(
            "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-type: application/{kind}\r\n\
             content-length: {bytes}\r\n\r\n"
        );
        socket.write_all(&[head.as_bytes(), &prefix, json.as_bytes()].concat())?;
        let mut input = self.input(&socket);
        let status = line(&mut input)?[9..12].to_owned();
        io::copy(&mut input.take(bytes_max), &mut io::sink()).map(|_| status)
    }
}

/// Runs so many clients at once. Returns their distinct outcomes.
pub(super) fn at_once(clients: usize, run: impl Fn(usize) -> io::Result<String> + Sync) -> Vec<String> {
    let all_are_ready = Barrier::new(clients);
    let run = &|nth| {
        all_are_ready.wait();
        run(nth).unwrap_or_else(|error| error.to_string())
    };
    let mut outcomes = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..clients).map(|nth| scope.spawn(move || run(nth))));
        Vec::from_iter(threads.into_iter().map(|thread| thread.join().unwrap()))
    });
    outcomes.sort();
    outcomes.dedup();
    outcomes
}
