//! Reads lines from standard input or files on a separate thread, because reading a terminal blocks. The thread passes them on in
//! chunks, and always before a read that could block.

use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_client::ProducerConfig;
use millrace_client::text;
use tokio::sync::mpsc::{self, Receiver, Sender};

use crate::terminal::failure::Failure;

/// Maximum number of chunks that are read ahead.
const CHUNKS_AHEAD: usize = 4;
const CHUNK_LINES_MAX: usize = 1024;
/// After a longer line, the next one is read only when this one has been taken.
const AHEAD_LINE_BYTES_MAX: usize = 32 * 1024;
/// A chunk has the lines that end in one buffer.
const BUFFER_BYTES: usize = 128 * 1024;
const STANDARD_INPUT: &str = "standard input";
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// How the input is divided into records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    /// Lines of any bytes.
    Bytes,
    /// Lines of text in UTF-8 or UTF-16, which are returned as UTF-8. Blank lines are not returned. The lines from `{` to `}`,
    /// which rpk and jq print for an object, are returned as one.
    Text,
    /// Each file is one line.
    Whole,
}

/// `file:line`, for messages.
#[derive(Debug)]
pub(crate) struct Location(Arc<Path>, LineId);

impl Location {
    pub(crate) fn id(&self) -> LineId {
        self.1
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.0.display(), self.1.number())
    }
}

/// The index of a file and the number of a line, as one number that can be the tag of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LineId(pub(crate) u64);

impl LineId {
    const NUMBER_BITS: u32 = 40;

    pub(crate) fn new(file_index: u64, number: u64) -> Self {
        Self(file_index << Self::NUMBER_BITS | number)
    }

    pub(crate) fn number(self) -> u64 {
        self.0 % (1 << Self::NUMBER_BITS)
    }

    /// Its file among those of [`read_lines`].
    pub(crate) fn file(self, files: &[PathBuf]) -> &Path {
        files.get((self.0 >> Self::NUMBER_BITS) as usize).map_or(Path::new(STANDARD_INPUT), PathBuf::as_path)
    }
}

/// A line, or a whole file.
#[derive(Debug)]
pub(crate) struct InputLine {
    pub(crate) location: Location,
    /// Without the newline.
    pub(crate) bytes: Vec<u8>,
    /// Including the newline.
    pub(crate) bytes_read: u64,
    /// Why the bytes are probably not what the user sees in an editor.
    pub(crate) warning: Option<&'static str>,
    /// The reader waits until this is dropped.
    _taken: Option<std::sync::mpsc::Sender<()>>,
}

type Chunk = Vec<Result<InputLine, Failure>>;

/// The lines of the input, in order.
pub(crate) struct Lines {
    chunks: Receiver<Chunk>,
    chunk: std::vec::IntoIter<Result<InputLine, Failure>>,
}

impl Lines {
    /// The next line. It is safe to drop the future.
    pub(crate) async fn recv(&mut self) -> Option<Result<InputLine, Failure>> {
        if self.chunk.as_slice().is_empty() {
            // A file is always ready, but signals and other tasks need this thread.
            tokio::task::yield_now().await;
            self.chunk = self.chunks.recv().await?.into_iter();
        }
        self.chunk.next()
    }
}

/// The limit for the length of a line. It is larger than that of a record, because JSON needs up to six bytes for one.
pub(crate) fn line_bytes_max(config: &ProducerConfig) -> usize {
    config.batching.request_bytes_max.max(1 << 20).saturating_mul(8)
}

/// Reads `standard`, then the files.
pub(crate) fn read_lines(
    standard: Option<Box<dyn BufRead + Send>>,
    files: Vec<PathBuf>,
    framing: Framing,
    bytes_max: usize,
) -> Lines {
    let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
    let mut reader = LineReader { framing, bytes_max, chunk: Vec::new(), chunks: sender };
    // Not joined: the thread ends when the receiver is dropped, or with the process if a read blocks.
    std::thread::spawn(move || {
        let result =
            standard.map_or(Ok(()), |mut input| reader.read(Path::new(STANDARD_INPUT), 0, &mut input));
        let result = files.iter().zip(0..).fold(result, |result, (path, index)| {
            result?;
            reader.read(path, index, &mut File::open(path).map_err(|error| Failure::file(path, &error))?)
        });
        reader.chunk.extend(result.err().map(Err));
        reader.send_chunk();
    });
    Lines { chunks, chunk: Vec::new().into_iter() }
}

struct LineReader {
    framing: Framing,
    bytes_max: usize,
    chunk: Chunk,
    chunks: Sender<Chunk>,
}

impl LineReader {
    /// Reads one file to its end, or until the receiver is dropped.
    fn read(&mut self, path: &Path, index: u64, input: &mut dyn Read) -> Result<(), Failure> {
        let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
        let failed = |error| Failure::file(path, &error);
        // UTF-8 never begins with these bytes. It is read line by line, so that it can have any size and can come from a pipe
        // that stays open.
        if self.framing == Framing::Text && matches!(input.fill_buf().map_err(failed)?, [0xfe | 0xff, ..]) {
            let text = text::read_from(input).map_err(failed)?;
            return self.read(path, index, &mut text.as_bytes());
        }
        let (file, mut number) = (Arc::<Path>::from(path), 0_u64);
        let locate = |number| Location(Arc::clone(&file), LineId::new(index, number));
        // The location and the text of an object whose last line is still to come.
        let mut open: Option<(Location, String)> = None;
        let bytes_max = self.bytes_max;
        let unclosed = |location: &Location| {
            Failure::new(format!(
                "{location}: invalid JSON object: no line with only }} ends it within {bytes_max} bytes"
            ))
        };
        loop {
            if !input.buffer().contains(&b'\n') {
                self.send_chunk();
            }
            let mut bytes = Vec::new();
            // Two more bytes for the line end.
            let mut limited = input.by_ref().take(self.bytes_max as u64 + 2);
            let read = match self.framing {
                Framing::Whole => limited.read_to_end(&mut bytes),
                _ => limited.read_until(b'\n', &mut bytes),
            };
            let bytes_read = read.map_err(failed)? as u64;
            if bytes_read == 0 || self.chunks.is_closed() {
                return open.map_or(Ok(()), |(start, _)| Err(unclosed(&start)));
            }
            let has_line_feed =
                self.framing != Framing::Whole && bytes.pop_if(|last| *last == b'\n').is_some();
            if has_line_feed {
                bytes.pop_if(|last| *last == b'\r');
            }
            if bytes.len() > self.bytes_max {
                let (what, limit) =
                    (if self.framing == Framing::Whole { "file" } else { "line" }, self.bytes_max);
                let message = format!(
                    "{}:{}: the {what} is longer than the limit of {limit} bytes",
                    path.display(),
                    number + 1
                );
                return Err(Failure::new(message)
                    .hint("for larger records, raise the client setting max.request.size"));
            }
            if self.framing != Framing::Text {
                number += 1;
                let warning =
                    (self.framing == Framing::Bytes && number == 1).then(|| warning(&bytes, has_line_feed));
                self.send(locate(number), bytes, bytes_read, warning.flatten());
                continue;
            }
            for line in bytes.split(|byte| *byte == b'\r') {
                number += 1;
                let location = locate(number);
                let Some(text) = std::str::from_utf8(line).ok().filter(|text| !text.contains('\0')) else {
                    return Err(Failure::new(format!(
                        "{location}: the line is not UTF-8, or contains a zero byte; save the file as UTF-8"
                    )));
                };
                let text = text.trim_start_matches('\u{feff}');
                if open.is_some() || text.trim_end() == "{" {
                    let (start, mut object) = open.take().unwrap_or((location, String::new()));
                    object.extend([text, "\n"]);
                    let length = object.len();
                    match text.trim_end() {
                        _ if length > self.bytes_max => return Err(unclosed(&start)),
                        "}" => self.send(start, object.into(), length as u64, None),
                        _ => open = Some((start, object)),
                    }
                } else if !text.trim().is_empty() {
                    self.send(location, text.into(), line.len() as u64 + 1, None);
                }
            }
        }
    }

    fn send(&mut self, location: Location, bytes: Vec<u8>, bytes_read: u64, warning: Option<&'static str>) {
        let (_taken, taken) = (bytes.len() > AHEAD_LINE_BYTES_MAX).then(std::sync::mpsc::channel).unzip();
        self.chunk.push(Ok(InputLine { location, bytes, bytes_read, warning, _taken }));
        if (taken.is_some() || self.chunk.len() >= CHUNK_LINES_MAX) && self.send_chunk() {
            let _dropped = taken.map(|taken| taken.recv());
        }
    }

    /// Returns whether any line was sent.
    fn send_chunk(&mut self) -> bool {
        !self.chunk.is_empty() && self.chunks.blocking_send(std::mem::take(&mut self.chunk)).is_ok()
    }
}

/// Whether the first line of a file is UTF-16: it has the byte order mark, or each of its letters has a zero byte.
pub(crate) fn is_utf_16(line: &[u8]) -> bool {
    let (units, _) = line.as_chunks::<2>();
    let is_ascii =
        |unit: fn([u8; 2]) -> u16| units.iter().all(|bytes| matches!(unit(*bytes), 9 | 13 | 32..127));
    matches!(line, [0xff, 0xfe, ..] | [0xfe, 0xff, ..])
        || units.len() >= 2 && (is_ascii(u16::from_le_bytes) || is_ascii(u16::from_be_bytes))
}

/// What an editor has added to the first line of a file. Records are bytes, so it is not removed.
fn warning(line: &[u8], has_line_feed: bool) -> Option<&'static str> {
    if line.starts_with(BYTE_ORDER_MARK) {
        Some("the byte order mark becomes part of the first record; save the file as UTF-8 without BOM")
    } else if is_utf_16(line) {
        Some("the input looks like UTF-16, which is not converted; save the file as UTF-8 without BOM")
    } else if !has_line_feed && line.trim_ascii_end().contains(&b'\r') {
        Some("carriage returns do not end lines, so the input is one record; save the file with LF or CRLF")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Write};

    use proptest::prelude::*;

    use super::*;

    const BYTES_MAX: usize = 100_000;

    /// Location, bytes and warning of each line.
    type Found = Vec<(String, Vec<u8>, Option<&'static str>)>;

    fn lines(input: &[u8], framing: Framing) -> Result<Found, String> {
        let mut lines =
            read_lines(Some(Box::new(Cursor::new(input.to_vec()))), Vec::new(), framing, BYTES_MAX);
        let line = |line: InputLine| {
            (line.location.to_string().replace("standard input:", ""), line.bytes, line.warning)
        };
        std::iter::from_fn(|| lines.chunks.blocking_recv())
            .flatten()
            .map(|read| read.map(line).map_err(|it| it.message))
            .collect()
    }

    #[test]
    fn strips_newlines() {
        let expected =
            [("1", "a"), ("2", ""), ("3", "b")].map(|(line, text)| (line.into(), text.into(), None));
        assert_eq!(lines(b"a\r\n\nb", Framing::Bytes).unwrap(), expected);
        assert_eq!(lines(b"", Framing::Bytes).unwrap(), []);
    }

    #[test]
    fn a_line_does_not_wait_for_the_end_of_the_next() {
        let (input, mut writer) = std::io::pipe().unwrap();
        let mut lines =
            read_lines(Some(Box::new(BufReader::new(input))), Vec::new(), Framing::Bytes, BYTES_MAX);
        for (written, count) in [("a\nb\nc", 2), ("\n", 1)] {
            writer.write_all(written.as_bytes()).unwrap();
            assert_eq!(lines.chunks.blocking_recv().unwrap().len(), count);
        }
    }

    #[test]
    fn lines_keep_their_order_and_numbers_across_chunks() {
        let input: String = (1..=50_000).map(|number| format!("{number}\n")).collect();
        let found = lines(input.as_bytes(), Framing::Bytes).unwrap();
        assert!(found.iter().map(|(_, bytes, _)| &bytes[..]).eq(input.lines().map(str::as_bytes)));
        assert!(found.iter().all(|(location, bytes, _)| location.as_bytes() == &bytes[..]));
    }

    #[test]
    fn reads_a_whole_file_as_one_record() {
        let bytes = b"\xef\xbb\xbfa\nb\r\n";
        assert_eq!(lines(bytes, Framing::Whole).unwrap(), [("1".to_owned(), bytes.to_vec(), None)]);
    }

    #[test]
    fn warns_of_what_editors_add_and_keeps_the_bytes() {
        for (input, cause) in
            [(&b"\xef\xbb\xbfa"[..], "byte order mark"), (b"\xff\xfea\0", "UTF-16"), (b"a\rb\r", "carriage")]
        {
            let (_, bytes, warning) = lines(input, Framing::Bytes).unwrap().remove(0);
            assert!(bytes == input && warning.unwrap().contains(cause), "{bytes:?} {warning:?}");
        }
    }

    #[test]
    fn text_with_invalid_or_zero_bytes_is_refused() {
        for input in [&b"{}\n{\"\xe4\"}"[..], b"{}\n{\0}\0", b"\xff\xfe\n\0\x3d\xd8}\0"] {
            let error = lines(input, Framing::Text).unwrap_err();
            assert!(error.contains('2') && error.contains("is not UTF-"), "{error}");
            assert!(error.contains("; save the file as UTF-8"), "{error}");
        }
    }

    #[test]
    fn the_limit_does_not_count_the_line_end() {
        let longest = "x".repeat(BYTES_MAX) + "\r\n";
        for framing in [Framing::Bytes, Framing::Text] {
            assert_eq!(lines(longest.repeat(3).as_bytes(), framing).unwrap().len(), 3);
            let error = lines(format!("{longest}x{longest}").as_bytes(), framing).unwrap_err();
            assert_eq!(error, "standard input:2: the line is longer than the limit of 100000 bytes");
        }
    }

    proptest! {
        #![proptest_config(crate::seeded())]

        #[test]
        fn text_is_the_same_in_every_encoding(
            written in prop::collection::vec("(\\{[a-z订😀]{0,5}\\})?", 0..5),
            end in "\n|\r\n|\r",
            mark in "\u{feff}?",
            is_utf_16: bool,
        ) {
            let text = if is_utf_16 { "\u{feff}".to_owned() } else { mark } + &written.join(&end);
            let bytes = if is_utf_16 { text.encode_utf16().flat_map(u16::to_le_bytes).collect() } else { text.into_bytes() };
            let expected = (1..).zip(written).filter(|(_, line)| !line.is_empty());
            let expected = expected.map(|(number, line): (u32, _)| (number.to_string(), line.into_bytes(), None));
            prop_assert_eq!(lines(&bytes, Framing::Text), Ok(expected.collect()));
        }

        #[test]
        fn payloads_stay_bytes(written in prop::collection::vec(prop::collection::vec(14..=255_u8, 0..9), 0..5)) {
            let input: Vec<u8> = written.iter().flat_map(|line| [line, &b"\n"[..]].concat()).collect();
            let read = lines(&input, Framing::Bytes).unwrap().into_iter().map(|(_, bytes, _)| bytes);
            prop_assert_eq!(read.collect::<Vec<_>>(), written);
        }
    }
}
