//! Recognizes compressed, encrypted and archived files, for all commands that read one.

use std::io::{self, Cursor, Read};

use flate2::read::MultiGzDecoder;

/// Enough for each signature.
const HEAD_BYTES: u64 = 512;
/// A tool that stores files may have compressed one again.
const LAYERS_MAX: usize = 3;
/// The longest window that `zstd --long` writes. It takes memory only as far as the content fills it.
const ZSTD_WINDOW_LOG_MAX: u32 = if usize::BITS > 32 { 31 } else { 30 };

/// Valkey 9.2 puts this before a dump that it has compressed with zstd.
const ZSTD_OF_VALKEY: &[u8; 7] = b"VCS\x01\x02\0\x01";

/// What needs another program first: signatures with their offsets, and what to do.
const UNREADABLE: [(usize, &[u8], &str); 11] = [
    (0, b"\xfd7zXZ\0", "compressed with xz: pass the output of `xzcat` as -"),
    (0, b"\x5d\0\0", "compressed with lzma: pass the output of `xzcat` as -"),
    (4, b"1AY&SY", "compressed with bzip2: pass the output of `bzcat` as -"),
    (0, b"\x04\x22\x4d\x18", "compressed with lz4: pass the output of `lz4cat` as -"),
    (
        0,
        b"VCS\x01\x01\0\x01",
        "compressed by Valkey with lz4: pass the output of `tail -c +8 FILE | lz4cat` as -",
    ),
    (0, b"PK\x03\x04", "a ZIP file: unpack it first"),
    (0, b"7z\xbc\xaf\x27\x1c", "a 7-Zip archive: unpack it first"),
    (257, b"ustar", "a tar archive: unpack it first"),
    (0, b"age-encryption.org/v", "encrypted: pass the output of `age --decrypt` as -"),
    (0, b"-----BEGIN ", "encrypted: pass the decrypted file as -"),
    (0, b"Salted__", "encrypted: pass the output of `openssl enc -d` as -"),
];

/// The content of a file.
pub(crate) struct Unpacked {
    /// The first bytes of `content`.
    pub(crate) head: Vec<u8>,
    pub(crate) content: Box<dyn Read>,
    pub(crate) was_compressed: bool,
}

impl Unpacked {
    /// Decompresses gzip and zstd, and leaves all else as it is.
    pub(crate) fn of(file: impl Read + 'static) -> io::Result<Self> {
        let mut layer = Self::peek(file, false)?;
        for _ in 0..LAYERS_MAX {
            layer = match layer.head[..] {
                _ if needs_dictionary(&layer.head) => break,
                [0x1f, 0x8b, ..] => Self::peek(MultiGzDecoder::new(layer.content), true)?,
                _ if layer.head.starts_with(ZSTD_OF_VALKEY) => {
                    layer.content.read_exact(&mut [0; ZSTD_OF_VALKEY.len()])?;
                    Self::peek(layer.content, true)?
                }
                // The second is a frame that decoders skip. pzstd begins with one.
                [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                    let mut decoder = zstd::Decoder::new(layer.content)?;
                    decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
                    Self::peek(decoder, true)?
                }
                _ => break,
            };
        }
        Ok(layer)
    }

    fn peek(mut reader: impl Read + 'static, was_compressed: bool) -> io::Result<Self> {
        let mut head = Vec::new();
        let rest: Box<dyn Read> = match reader.by_ref().take(HEAD_BYTES).read_to_end(&mut head) {
            Ok(_) => Box::new(reader),
            Err(error) if head.is_empty() => return Err(error),
            // A short backup can be complete before the error.
            Err(error) => Box::new(Failing(Some(error))),
        };
        Ok(Self { content: Box::new(Cursor::new(head.clone()).chain(rest)), head, was_compressed })
    }
}

struct Failing(Option<io::Error>);

impl Read for Failing {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(self.0.take().unwrap_or_else(|| io::ErrorKind::InvalidData.into()))
    }
}

/// The lowest bits of the frame header descriptor give the size of a dictionary's ID (RFC 8878, 3.1.1.1.1).
fn needs_dictionary(head: &[u8]) -> bool {
    matches!(head, [0x28, 0xb5, 0x2f, 0xfd, descriptor, ..] if descriptor & 0b11 != 0)
}

/// If content that begins like this needs another program first, returns what it is and what to do.
pub(crate) fn unreadable(head: &[u8]) -> Option<&'static str> {
    match head {
        _ if needs_dictionary(head) => {
            Some("compressed with a dictionary: pass the output of `zstdcat -D DICTIONARY` as -")
        }
        // A session key of OpenPGP, for a passphrase or a public key: tag, length, version (RFC 4880, 5.1 and 5.3).
        [0x8c, _, 4..=6, ..] | [0x84, _, 3, ..] | [0x85, _, _, 3, ..] => {
            Some("encrypted: pass the output of `gpg --decrypt` as -")
        }
        _ => by_signature(&UNREADABLE, head),
    }
}

/// The text of the first signature that `head` has at its offset.
pub(crate) fn by_signature(kinds: &[(usize, &[u8], &'static str)], head: &[u8]) -> Option<&'static str> {
    let is_at = |at: usize, signature| head.get(at..).is_some_and(|rest| rest.starts_with(signature));
    kinds.iter().find(|(at, signature, _)| is_at(*at, *signature)).map(|(_, _, what)| *what)
}

/// Whether a decoder has failed for lack of memory. The library for zstd gives only the names of its errors.
pub(crate) fn lacks_memory(error: &io::Error) -> bool {
    let code = zstd::zstd_safe::zstd_sys::ZSTD_ErrorCode::ZSTD_error_memory_allocation as usize;
    error.to_string() == zstd::zstd_safe::get_error_name(code.wrapping_neg())
}
