//! Parses requests: arrays of byte strings, or lines typed by people.

use std::borrow::Cow;

use bytes::{Buf, Bytes, BytesMut};

use crate::codec::split_front;
use crate::limits::{Limits, WORD_BYTES};
use crate::refusal::Refusal;

/// The command and its arguments. It has at least one element.
pub type Request = Vec<Bytes>;

/// Redis' own limits. Within them, a request that is too large is skipped, and the connection stays open.
const ARGUMENT_BYTES_MAX: usize = 512 << 20;
const ARGUMENTS_MAX: i64 = i32::MAX as i64;

/// The limits for clients that are not authenticated.
const UNAUTHENTICATED_ARGUMENTS_MAX: i64 = 10;
const UNAUTHENTICATED_REQUEST_BYTES_MAX: usize = 16 << 10;

/// Room for further arguments is made when they arrive.
const RESERVED_ARGUMENTS_MAX: usize = 128;

/// The first byte of a TLS connection.
const TLS: u8 = 0x16;

/// The maximum length of a line.
const LINE_BYTES_MAX: usize = 64 << 10;

/// The client violated the protocol. The connection must be closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("ERR Protocol error: {0}")]
pub struct ProtocolError(Cow<'static, str>);

fn error<T>(reason: &'static str) -> Result<T, ProtocolError> {
    Err(ProtocolError(reason.into()))
}

/// Why some bytes did not result in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestError {
    Protocol(ProtocolError),
    /// The request was skipped. The next one can follow.
    Refused(Refusal),
}

/// Parses requests from the received bytes. Keeps its position, so that the parts of a request are parsed only once.
#[derive(Debug, Default)]
pub struct Requests {
    buffer: BytesMut,
    /// The arguments of the current request, and how many are missing.
    arguments: Request,
    missing: usize,
    /// The length of the next argument, if known.
    next_bytes: Option<usize>,
    /// The memory for the arguments, including the next one.
    bytes: usize,
    /// Why the rest of the current request is skipped.
    refusal: Option<Refusal>,
    limits: Limits,
}

impl Requests {
    pub fn new(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// The buffer for received bytes.
    #[inline]
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// The memory for what has been received, and for the rest of the current argument.
    #[inline]
    pub fn bytes(&self) -> usize {
        match self.refusal {
            None => self.bytes + self.buffer.len().saturating_sub(self.next_bytes.unwrap_or(0)),
            Some(_) => self.buffer.len(),
        }
    }

    /// Frees the incomplete request, and skips its rest. Returns whether there was one of at least `bytes_min`.
    pub fn skip(&mut self, bytes_min: usize, refusal: Refusal) -> bool {
        let skips = self.bytes >= bytes_min;
        if skips {
            (self.arguments, self.bytes, self.refusal) = (Vec::new(), 0, Some(refusal));
        }
        skips
    }

    /// The next complete request; `None` if more bytes are needed.
    ///
    /// # Errors
    /// If the bytes are not a valid request.
    pub fn next(&mut self, is_unauthenticated: bool) -> Result<Option<Request>, RequestError> {
        let Some(request) = self.parse(is_unauthenticated).map_err(RequestError::Protocol)? else {
            return Ok(None);
        };
        self.bytes = 0;
        self.refusal.take().map_or(Ok(Some(request)), |refusal| Err(RequestError::Refused(refusal)))
    }

    fn parse(&mut self, is_unauthenticated: bool) -> Result<Option<Request>, ProtocolError> {
        while self.missing == 0 {
            match self.buffer.first() {
                None => return Ok(None),
                Some(b'*') => {
                    let Some((line, end)) = self.line("too big mbulk count string")? else {
                        return Ok(None);
                    };
                    let count = integer(&line[1..]).filter(|count| *count <= ARGUMENTS_MAX);
                    self.buffer.advance(end);
                    let Some(count) = count else { return error("invalid multibulk length") };
                    if is_unauthenticated && count > UNAUTHENTICATED_ARGUMENTS_MAX {
                        return error("unauthenticated multibulk length");
                    }
                    self.missing = usize::try_from(count).unwrap_or(0);
                    // A transaction keeps this list, and only its used part is counted.
                    self.arguments.reserve_exact(self.missing.min(RESERVED_ARGUMENTS_MAX));
                }
                Some(&TLS) => {
                    return error("this port does not take TLS: connect with redis://, not rediss://");
                }
                Some(_) => {
                    let Some((line, end)) = self.line("too big inline request")? else { return Ok(None) };
                    let Some(words) = words(line) else { return error("unbalanced quotes in request") };
                    self.buffer.advance(end);
                    if !words.is_empty() {
                        return Ok(Some(words));
                    }
                }
            }
        }
        while self.missing > 0 {
            let Some(mut bytes) = self.next_bytes(is_unauthenticated)? else { return Ok(None) };
            if self.refusal.is_some() {
                let received = bytes.min(self.buffer.len());
                bytes -= split_front(&mut self.buffer, received).len();
                self.next_bytes = Some(bytes);
            }
            // A line break follows the argument.
            if self.buffer.len() < bytes + 2 {
                return Ok(None);
            }
            if self.refusal.is_none() {
                self.arguments.push(split_front(&mut self.buffer, bytes));
            }
            self.buffer.advance(2);
            (self.next_bytes, self.missing) = (None, self.missing - 1);
        }
        Ok(Some(std::mem::take(&mut self.arguments)))
    }

    /// The length of the next argument.
    fn next_bytes(&mut self, is_unauthenticated: bool) -> Result<Option<usize>, ProtocolError> {
        if self.next_bytes.is_some() {
            return Ok(self.next_bytes);
        }
        let Some((line, end)) = self.line("too big bulk count string")? else { return Ok(None) };
        let Some(digits) = line.strip_prefix(b"$") else {
            let found = line.first().map_or_else(String::new, |byte| byte.escape_ascii().to_string());
            return Err(ProtocolError(format!("expected '$', got '{found}'").into()));
        };
        let Some(bytes @ ..=ARGUMENT_BYTES_MAX) =
            integer(digits).and_then(|bytes| usize::try_from(bytes).ok())
        else {
            return error("invalid bulk length");
        };
        self.buffer.advance(end);
        if is_unauthenticated && bytes > UNAUTHENTICATED_REQUEST_BYTES_MAX {
            return error("unauthenticated bulk length");
        }
        if self.refusal.is_none() {
            self.bytes += WORD_BYTES + bytes;
            if self.bytes > self.limits.request_bytes_max() {
                let of_value = self.limits.check_argument(bytes).err();
                self.skip(0, of_value.unwrap_or_else(|| self.limits.request_too_large()));
            }
        }
        self.next_bytes = Some(bytes);
        Ok(self.next_bytes)
    }

    /// The next line, and the start of the one after it.
    fn line(&self, too_long: &'static str) -> Result<Option<(&[u8], usize)>, ProtocolError> {
        let Some(end) = self.buffer.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') else {
            return if self.buffer.len() >= LINE_BYTES_MAX { error(too_long) } else { Ok(None) };
        };
        let line = &self.buffer[..end];
        Ok(Some((line.strip_suffix(b"\r").unwrap_or(line), end + 1)))
    }
}

/// Parses an integer. Like Redis, accepts only the canonical form.
#[inline]
pub fn integer(digits: &[u8]) -> Option<i64> {
    let number: i64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    let is_plain = matches!(digits, [b'0'] | [b'-', b'1'..=b'9', ..] | [b'1'..=b'9', ..]);
    is_plain.then_some(number)
}

/// Splits a line into words. Quoted words may contain spaces, and words in double quotes may contain backslash escapes.
/// Returns `None` if a quote is not closed.
fn words(line: &[u8]) -> Option<Request> {
    let (mut words, mut rest) = (Vec::new(), line);
    loop {
        rest = rest.trim_ascii_start();
        if rest.is_empty() {
            return Some(words);
        }
        let mut word = Vec::new();
        let mut quote = None;
        loop {
            let (byte, tail) = match (rest.split_first(), quote) {
                (None, None) => break,
                (None, Some(_)) => return None,
                (Some((byte, _)), None) if byte.is_ascii_whitespace() => break,
                (Some((byte, tail)), _) => (*byte, tail),
            };
            rest = tail;
            match (byte, quote) {
                (b'"' | b'\'', None) if word.is_empty() => quote = Some(byte),
                (byte, Some(end)) if byte == end => {
                    if !rest.first().is_none_or(u8::is_ascii_whitespace) {
                        return None;
                    }
                    break;
                }
                (b'\\', Some(b'"')) => {
                    let (byte, tail) = unescaped(rest)?;
                    word.push(byte);
                    rest = tail;
                }
                (b'\\', Some(b'\'')) if rest.first() == Some(&b'\'') => {
                    word.push(b'\'');
                    rest = &rest[1..];
                }
                (byte, _) => word.push(byte),
            }
        }
        words.push(word.into());
    }
}

/// Decodes the escape sequence after a backslash. Returns the byte and the remaining text.
fn unescaped(rest: &[u8]) -> Option<(u8, &[u8])> {
    if let [b'x', high, low, tail @ ..] = rest
        && let Ok(digits) = std::str::from_utf8(&[*high, *low])
        && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
    {
        return Some((u8::from_str_radix(digits, 16).ok()?, tail));
    }
    let (byte, tail) = rest.split_first()?;
    let byte = match byte {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 8,
        b'a' => 7,
        byte => *byte,
    };
    Some((byte, tail))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses all requests in `bytes`, which arrive in pieces of `step` bytes.
    fn read(bytes: &[u8], step: usize) -> Result<Vec<Request>, RequestError> {
        let (mut requests, mut all) = (Requests::default(), Vec::new());
        for piece in bytes.chunks(step) {
            requests.buffer().extend_from_slice(piece);
            while let Some(request) = requests.next(false)? {
                all.push(request);
            }
        }
        Ok(all)
    }

    fn request(words: &[&'static str]) -> Request {
        words.iter().map(|word| Bytes::from_static(word.as_bytes())).collect()
    }

    #[test]
    fn requests_can_arrive_in_pieces_of_any_size() {
        let bytes = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n*0\r\n\r\nPING  \"a b\" 'c\\'d'\n*1\r\n$0\r\n\r\n";
        let expected = vec![request(&["GET", "a"]), request(&["PING", "a b", "c'd"]), request(&[""])];
        for step in 1..bytes.len() {
            assert_eq!(read(bytes, step), Ok(expected.clone()), "in steps of {step}");
        }
        assert_eq!(read(br#"SET a "\x41\n\"" "#, 99), Ok(vec![]), "the line has no end yet");
        assert_eq!(read(b"SET \"\\x41\\n\\\"\"\n", 99), Ok(vec![request(&["SET", "A\n\""])]));
    }

    #[test]
    fn invalid_requests_are_rejected_like_in_redis() {
        let long = [b'a'; LINE_BYTES_MAX];
        let cases: [(&[u8], &str); 10] = [
            (b"\x16\x03\x01", "this port does not take TLS: connect with redis://, not rediss://"),
            (b"*9223372036854775807\r\n", "invalid multibulk length"),
            (b"*3000000000\r\n", "invalid multibulk length"),
            (b"*x\r\n", "invalid multibulk length"),
            (b"*3\r\n$3\r\nSET\r\n$1\r\nx\r\nfooz\r\n", "expected '$', got 'f'"),
            (b"*3\r\n$3\r\nSET\r\n$1\r\nx\r\n$-10\r\n", "invalid bulk length"),
            (b"*3\r\n$3\r\nSET\r\n$1\r\nx\r\n$9000000000000000000\r\n", "invalid bulk length"),
            (b"PING \"a\n", "unbalanced quotes in request"),
            (b"PING \"a\"b\n", "unbalanced quotes in request"),
            (&long, "too big inline request"),
        ];
        for (bytes, reason) in cases {
            assert_eq!(
                read(bytes, 1 << 20).unwrap_err(),
                RequestError::Protocol(ProtocolError(reason.into()))
            );
        }
        let mut requests = Requests::default();
        requests.buffer().extend_from_slice(b"*100\r\n");
        assert_eq!(
            requests.next(true).unwrap_err(),
            RequestError::Protocol(ProtocolError("unauthenticated multibulk length".into()))
        );
    }

    #[test]
    fn a_request_that_is_too_large_is_skipped_without_being_kept() {
        let limits =
            Limits { value_bytes_max: 1, write_bytes_max: 1, write_keys_max: 1, ..Limits::default() };
        for (count, bytes, refusal) in
            [(2, 999_999, limits.value_too_large()), (99, 9999, limits.request_too_large())]
        {
            let argument = format!("${bytes}\r\n{}\r\n", "x".repeat(bytes));
            let (mut requests, mut all) = (Requests::new(limits), Vec::new());
            for piece in format!("*{count}\r\n{}PING\r\n", argument.repeat(count)).as_bytes().chunks(1001) {
                requests.buffer().extend_from_slice(piece);
                all.extend(std::iter::from_fn(|| requests.next(false).transpose()));
                assert!(requests.bytes() <= limits.request_bytes_max());
            }
            assert_eq!(all, [Err(RequestError::Refused(refusal)), Ok(request(&["PING"]))]);
        }
    }

    #[test]
    fn integers_have_one_valid_form() {
        assert_eq!([integer(b"0"), integer(b"-17")], [Some(0), Some(-17)]);
        for none in ["", "-", "-0", "+1", "01", " 1", "1.0", "9223372036854775808"] {
            assert_eq!(integer(none.as_bytes()), None, "{none:?}");
        }
    }
}
