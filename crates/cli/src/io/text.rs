//! Text from files and pipes, with size limits. `raftmap_node::text` handles the encoding.

use std::fs::File;
use std::io::{self, BufRead, Read, Write};
use std::path::Path;

use encoding_rs::{DecoderResult, Encoding, UTF_8};
pub(crate) use raftmap_client::listed;
use raftmap_node::text;

/// Enough for the base64 encoding of a 64 MiB value, the largest that any server accepts.
pub(crate) const LINE_BYTES_MAX: usize = 96 << 20;

/// More than the size of any certificate, token or settings file. Reading stops here if the path is a device or a disk
/// image by mistake.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Reads the next line, without its line break; `None` at the end. Stops just after [`LINE_BYTES_MAX`] bytes, so that
/// the caller can detect a line that is too long.
pub(crate) fn read_line(reader: &mut impl BufRead) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    if reader.take(LINE_BYTES_MAX as u64 + 2).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    if line.ends_with(b"\n") {
        line.pop();
        if line.ends_with(b"\r") {
            line.pop();
        }
    }
    Ok(Some(line))
}

/// Reads a small file.
pub(crate) fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut content)?;
    if content.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!(
            "it is larger than {FILE_BYTES_MAX} bytes: is it the right file?"
        )));
    }
    Ok(content)
}

/// Reads a small text file.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    text::decode(&read_file(path)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Whether a password ends in a line break, as one from a file often does. Other stores compare it with that.
pub(crate) fn has_line_end(password: &str) -> bool {
    password.ends_with(['\r', '\n'])
}

/// The encoding of a text that begins with a byte-order mark of UTF-16.
pub(crate) fn marked_utf16(head: &[u8]) -> Option<&'static Encoding> {
    Encoding::for_bom(head).map(|(encoding, _)| encoding).filter(|encoding| *encoding != UTF_8)
}

/// Whether every other byte of the first line is zero, as in UTF-16 without its mark. Keys and values may be any bytes, so
/// such a file would otherwise be imported with the zeros.
pub(crate) fn has_alternating_zeros(head: &[u8]) -> bool {
    let line = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
    line.len() >= 4 && line.array_windows().all(|[first, second]| (*first == 0) != (*second == 0))
}

/// Converts a text of any size to UTF-8.
pub(crate) fn transcode(
    encoding: &'static Encoding,
    mut input: impl BufRead,
    output: &mut impl Write,
) -> io::Result<()> {
    let (mut decoder, mut text) = (encoding.new_decoder(), vec![0; 64 << 10]);
    loop {
        let bytes = input.fill_buf()?;
        let is_last = bytes.is_empty();
        let (result, read, written) = decoder.decode_to_utf8_without_replacement(bytes, &mut text, is_last);
        if let DecoderResult::Malformed(..) = result {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid UTF-16: half a character"));
        }
        output.write_all(&text[..written])?;
        input.consume(read);
        if is_last {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_line_strips_line_breaks_and_stops_at_the_limit() {
        let mut text = &b"a\r\n\nb\r"[..];
        let lines: Vec<_> = std::iter::from_fn(|| read_line(&mut text).unwrap()).collect();
        assert_eq!(lines, [&b"a"[..], b"", b"b\r"]);
        let mut endless = io::BufReader::new(io::repeat(0));
        let line = read_line(&mut endless).unwrap().unwrap();
        assert!((LINE_BYTES_MAX + 1..LINE_BYTES_MAX + 3).contains(&line.len()));
    }

    #[test]
    fn lists_can_be_written_in_several_formats() {
        for list in ["a:1,b:2", " a:1, b:2,", "\"a:1\"; “b:2”", "\u{feff}a:1\r\nb:2\r\n", "a:1\tb:2"] {
            assert_eq!(listed(list).collect::<Vec<_>>(), ["a:1", "b:2"], "{list:?}");
        }
        assert_eq!(listed(" ,\"\"").count(), 0);
    }

    #[test]
    fn an_endless_file_is_rejected() {
        let error = read_file(Path::new("/dev/zero")).unwrap_err();
        assert!(error.to_string().contains("larger than 16777216 bytes"), "{error}");
    }
}
