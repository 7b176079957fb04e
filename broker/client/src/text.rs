//! Reads text files as editors, spreadsheets and shells save them. Record payloads are bytes, and are not read here.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The largest text file that is read.
pub const FILE_BYTES_MAX: usize = 32 << 20;

/// How to read a file that is neither UTF-8 nor UTF-16.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fallback {
    /// It is an error.
    None,
    /// As Latin-1, which Java assumes for `.properties` files.
    Latin1,
}

/// Reads and [decodes](decode) a file.
///
/// # Errors
/// As [`read_from`].
pub fn read(path: &Path, fallback: Fallback) -> io::Result<String> {
    read_from(File::open(path)?, fallback)
}

/// Reads and [decodes](decode) all input.
///
/// # Errors
/// Those of the reader and of [`decode`], and if there are more than [`FILE_BYTES_MAX`] bytes.
pub fn read_from(reader: impl Read, fallback: Fallback) -> io::Result<String> {
    let mut bytes = Vec::new();
    if reader.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)? > FILE_BYTES_MAX {
        let message = format!("it is larger than the limit of {} MiB", FILE_BYTES_MAX >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    decode(&bytes, fallback)
}

/// Decodes UTF-8 or UTF-16. Every line end becomes `\n`. A byte order mark is removed at the start of every line, where
/// joining files leaves them.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`], with the line and the remedy, for other encodings and for files that are not text.
pub fn decode(bytes: &[u8], fallback: Fallback) -> io::Result<String> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(invalid("", "is UTF-32")),
        [b'P', b'K', 3, 4, ..] => {
            let message = "it is a ZIP archive, such as an Excel workbook; save it as text or CSV";
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        [0xff, 0xfe, ..] | [1..=255, 0, ..] => utf_16(bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=255, ..] => utf_16(bytes, u16::from_be_bytes)?,
        _ => match std::str::from_utf8(bytes) {
            Ok(text) => text.to_owned(),
            Err(_) if fallback == Fallback::Latin1 => {
                let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
                bytes.iter().copied().map(char::from).collect()
            }
            Err(error) => {
                return Err(invalid(&String::from_utf8_lossy(&bytes[..error.valid_up_to()]), "is not UTF-8"));
            }
        },
    };
    if let Some((before, _)) = text.split_once('\0') {
        return Err(invalid(
            before,
            "contains a zero byte, as UTF-16 does when it is appended to other text",
        ));
    }
    let text = with_line_feeds(&text);
    Ok(text.split_inclusive('\n').map(|line| line.trim_start_matches('\u{feff}')).collect())
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> io::Result<String> {
    let (pairs, rest) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    for letter in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.push(letter.map_err(|_| invalid(&text, "is not valid UTF-16"))?);
    }
    if let Some(at) = single_byte_text(bytes) {
        let before = String::from_utf16_lossy(&Vec::from_iter(pairs[..at / 2].iter().copied().map(unit)));
        return Err(invalid(&before, "is not valid UTF-16, as when other text is appended to it"));
    }
    if rest.is_empty() { Ok(text) } else { Err(invalid(&text, "is not valid UTF-16")) }
}

/// The position of ASCII text among UTF-16, which would be read as Chinese letters. These can consist of such bytes too, but
/// do not form a word and a separator.
fn single_byte_text(bytes: &[u8]) -> Option<usize> {
    let mut at = 0;
    for run in bytes.split(|byte| !matches!(byte, b' '..=b'~' | b'\r' | b'\n')) {
        let has_word =
            || run.windows(6).any(|word| word.iter().all(|byte| matches!(byte, b'a'..=b'z' | b'.')));
        let is_last_line = run.len() >= 8 && run.ends_with(b"\n") && at + run.len() == bytes.len();
        if is_last_line || run.len() >= 12 && run.iter().any(|byte| b"=:,".contains(byte)) && has_word() {
            return Some(at);
        }
        at += run.len() + 1;
    }
    None
}

fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// An error for the line in which `before` ends.
fn invalid(before: &str, problem: &str) -> io::Error {
    let line = with_line_feeds(before).matches('\n').count() + 1;
    io::Error::new(io::ErrorKind::InvalidData, format!("line {line} {problem}; save the file as UTF-8"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn errors_name_the_line_and_the_cause() {
        for (bytes, error) in [
            (&b"a\rb\r\n\xe4"[..], "line 3 is not UTF-8"),
            (b"a=1\nb\0=\0", "line 2 contains a zero byte"),
            (b"\xff\xfea\0\n\0b", "line 2 is not valid UTF-16"),
            (b"\xff\xfea\0\n\0security.protocol=SSL\n", "line 2 is not valid UTF-16"),
            (b"\xff\xfea\0\n\0log.retention.hours=-1\r\nb\0\n\0", "line 2 is not valid UTF-16"),
            (b"\xff\xfe\x3d\xd8a\0", "line 1 is not valid UTF-16"),
            (b"\xff\xfe\0\0a\0\0\0", "line 1 is UTF-32"),
            (b"PK\x03\x04\x14\0", "it is a ZIP archive"),
        ] {
            let found = decode(bytes, Fallback::None).unwrap_err().to_string();
            assert!(found.starts_with(error), "{found}");
        }
        assert_eq!(decode(b"\xef\xbb\xbf\xe4\r", Fallback::Latin1).unwrap(), "ä\n");
    }

    #[test]
    fn endless_input_is_refused() {
        let error = read_from(io::repeat(b'a'), Fallback::None).unwrap_err();
        assert_eq!(error.to_string(), "it is larger than the limit of 32 MiB");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn every_encoding_and_line_end_gives_the_same_text(
            lines in prop::collection::vec(("\u{feff}{0,2}", "[a-z][ -~ä订😀]{0,9}", "\n|\r\n|\r"), 0..5),
        ) {
            let text: String = lines.iter().map(|(mark, line, end)| format!("{mark}{line}{end}")).collect();
            let expected: String = lines.iter().map(|(_, line, _)| format!("{line}\n")).collect();
            let utf_16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
            for bytes in [text.clone().into_bytes(), utf_16(u16::to_le_bytes), utf_16(u16::to_be_bytes)] {
                prop_assert_eq!(&decode(&bytes, Fallback::None).unwrap(), &expected);
            }
        }

        #[test]
        fn decoded_text_decodes_to_itself(
            bytes in prop::collection::vec(prop::sample::select(&b"\0\r\na\xef\xbb\xbf\xfe\xff\xd8"[..]), 0..9),
        ) {
            if let Ok(text) = decode(&bytes, Fallback::Latin1) {
                prop_assert_eq!(decode(text.as_bytes(), Fallback::None).unwrap(), text);
            }
        }
    }
}
