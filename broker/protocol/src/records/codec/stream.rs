//! Decompresses records piece by piece, into a buffer that later batches use again.

use std::io::Read as _;
use std::sync::{Mutex, PoisonError};

use flate2::bufread::GzDecoder;

use super::{Compression, decompression_error, lz4, snappy, zstd};
use crate::records::RecordsError;
use crate::records::scan::Input;

/// The size of a piece, for the codecs that do not decompress whole blocks.
const PIECE_BYTES: usize = 64 << 10;
/// A larger buffer is freed after its batch. This is the largest block of LZ4.
const IDLE_BUFFER_BYTES_MAX: usize = 4 << 20;
/// A larger context is freed after its batch. This is enough for the window of all levels up to 19.
const IDLE_CONTEXT_BYTES_MAX: usize = 9 << 20;
const IDLE_MAX: usize = 32;

/// These do not belong to threads, because a broker has many more threads than decompress at the same time.
static IDLE: Mutex<Vec<Workspace>> = Mutex::new(Vec::new());

#[derive(Default)]
struct Workspace {
    buffer: Buffer,
    zstd: Option<zstd::Context>,
}

/// Memory that is cleared only when it grows.
#[derive(Default)]
pub(super) struct Buffer {
    memory: Vec<u8>,
    /// How much of it a decoder has asked for last.
    lent_bytes: usize,
}

impl Buffer {
    /// The first `bytes` of the buffer, with any content.
    pub(super) fn first(&mut self, bytes: usize) -> &mut [u8] {
        if self.memory.len() < bytes {
            self.memory = vec![0; bytes.next_multiple_of(PIECE_BYTES)];
        }
        self.lent_bytes = bytes;
        &mut self.memory[..bytes]
    }
}

enum Decoder<'a> {
    Gzip(Box<GzDecoder<&'a [u8]>>),
    Snappy(snappy::Blocks<'a>),
    Lz4(lz4::Frame<'a>),
    Zstd(zstd::Frames<'a>),
}

/// The decompressed records of a batch. After an error they end, and [`Stream::finish`] returns the error.
pub(in crate::records) struct Stream<'a> {
    decoder: Decoder<'a>,
    workspace: Workspace,
    /// The unread part of the buffer is `at..end`.
    at: usize,
    end: usize,
    decompressed_bytes: usize,
    limit_bytes: usize,
    memory_bytes_max: usize,
    copy: Option<&'a mut Vec<u8>>,
    error: Option<RecordsError>,
}

impl<'a> Stream<'a> {
    pub(in crate::records) fn new(
        codec: Compression,
        input: &'a [u8],
        limit_bytes: usize,
        memory_bytes_max: usize,
        copy: Option<&'a mut Vec<u8>>,
    ) -> Result<Self, RecordsError> {
        if limit_bytes == 0 {
            return Err(RecordsError::TooLarge { limit_bytes });
        }
        let decoder = match codec {
            Compression::None => return Err(RecordsError::UnsupportedCodec(codec)),
            Compression::Gzip => Decoder::Gzip(Box::new(GzDecoder::new(input))),
            Compression::Snappy => Decoder::Snappy(snappy::Blocks::new(input)?),
            Compression::Lz4 => Decoder::Lz4(lz4::Frame::new(input)?),
            Compression::Zstd => Decoder::Zstd(zstd::Frames::new(input)),
        };
        let workspace = IDLE.lock().unwrap_or_else(PoisonError::into_inner).pop().unwrap_or_default();
        Ok(Self {
            decoder,
            workspace,
            at: 0,
            end: 0,
            decompressed_bytes: 0,
            limit_bytes,
            memory_bytes_max,
            copy,
            error: None,
        })
    }

    /// Decompresses all of `input`. The budget shrinks as in [`Stream::finish`].
    pub(in crate::records) fn read_all(
        codec: Compression,
        input: &[u8],
        budget_bytes: &mut usize,
    ) -> Result<Vec<u8>, RecordsError> {
        let mut content = Vec::new();
        let mut stream = Stream::new(codec, input, *budget_bytes, *budget_bytes, Some(&mut content))?;
        while stream.advance() {}
        stream.finish(budget_bytes)?;
        Ok(content)
    }

    /// Subtracts the decompressed bytes from `budget_bytes`, and leaves the buffers to the next stream.
    pub(in crate::records) fn finish(self, budget_bytes: &mut usize) -> Result<(), RecordsError> {
        // A decoder that fails does not say how much it has written.
        let has_failed = matches!(self.error, Some(RecordsError::Decompress { .. }));
        let wasted_bytes = if has_failed { self.workspace.buffer.lent_bytes } else { 0 };
        *budget_bytes = budget_bytes.saturating_sub(self.decompressed_bytes + wasted_bytes);

        let is_small = self.workspace.buffer.memory.len() <= IDLE_BUFFER_BYTES_MAX
            && self.workspace.zstd.as_ref().is_none_or(|context| context.sizeof() <= IDLE_CONTEXT_BYTES_MAX);
        let mut idle = IDLE.lock().unwrap_or_else(PoisonError::into_inner);
        if is_small && idle.len() < IDLE_MAX {
            idle.push(self.workspace);
        }
        self.error.map_or(Ok(()), Err)
    }

    /// Replaces the buffer's content with the next piece, which can be empty. Returns `false` at the end and after an error.
    #[cold]
    fn advance(&mut self) -> bool {
        match self.decompress_piece() {
            Ok(Some(bytes)) => (self.at, self.end) = (0, bytes),
            Ok(None) => return false,
            Err(error) => {
                self.error = Some(error);
                return false;
            }
        }
        if let Some(copy) = &mut self.copy {
            copy.extend_from_slice(&self.workspace.buffer.memory[..self.end]);
        }
        true
    }

    fn decompress_piece(&mut self) -> Result<Option<usize>, RecordsError> {
        let Workspace { buffer, zstd: context } = &mut self.workspace;
        buffer.lent_bytes = 0;
        let piece_bytes = match &mut self.decoder {
            Decoder::Gzip(decoder) => match decoder.read(buffer.first(PIECE_BYTES)) {
                Ok(0) if decoder.get_ref().is_empty() => None,
                // librdkafka reads only the first member.
                Ok(0) => return Err(decompression_error(Compression::Gzip, "bytes after the first member")),
                Ok(bytes) => Some(bytes),
                Err(error) => return Err(decompression_error(Compression::Gzip, error)),
            },
            Decoder::Snappy(blocks) => {
                let Some(block) = blocks.next_block()? else { return Ok(None) };
                let limit_bytes = self.limit_bytes.min(self.memory_bytes_max);
                if block.size_bytes > limit_bytes {
                    return Err(RecordsError::TooLarge { limit_bytes });
                }
                block.decompress(buffer.first(block.size_bytes))?;
                Some(block.size_bytes)
            }
            Decoder::Lz4(frame) => frame.next_block(buffer)?,
            Decoder::Zstd(frames) => {
                let context = context.get_or_insert_with(zstd::Context::create);
                // A window occupies memory only as far as it is filled.
                if self.decompressed_bytes.min(context.sizeof()) > self.memory_bytes_max {
                    return Err(RecordsError::TooLarge { limit_bytes: self.memory_bytes_max });
                }
                frames.next_piece(context, buffer.first(PIECE_BYTES))?
            }
        };

        self.decompressed_bytes += piece_bytes.unwrap_or(0);
        if self.decompressed_bytes > self.limit_bytes {
            return Err(RecordsError::TooLarge { limit_bytes: self.limit_bytes });
        }
        Ok(piece_bytes)
    }
}

impl Input for Stream<'_> {
    #[inline(always)]
    fn byte(&mut self) -> Option<u8> {
        while self.at == self.end {
            if !self.advance() {
                return None;
            }
        }
        self.at += 1;
        Some(self.workspace.buffer.memory[self.at - 1])
    }

    #[inline(always)]
    fn skip(&mut self, mut bytes: usize) -> bool {
        while bytes > self.end - self.at {
            bytes -= self.end - self.at;
            if !self.advance() {
                return false;
            }
        }
        self.at += bytes;
        true
    }

    #[inline(always)]
    fn position(&self) -> usize {
        self.decompressed_bytes - (self.end - self.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_that_fails_at_its_end_counts_against_the_budget() {
        // The second match has the invalid offset 0.
        let block = [b"\x1fa\x01\0", &[255; 200][..], b"\0\x10a\0\0\x50bcdef"].concat();
        let input =
            [&lz4::compress(b"text").unwrap()[..7], &(block.len() as u32).to_le_bytes(), &block].concat();

        let mut budget_bytes = 100_000;
        let mut stream = Stream::new(Compression::Lz4, &input, budget_bytes, usize::MAX, None).unwrap();
        assert_eq!(stream.byte(), None);
        assert!(matches!(stream.finish(&mut budget_bytes), Err(RecordsError::Decompress { .. })));
        assert!((40_000..50_000).contains(&budget_bytes), "{budget_bytes}");
    }
}
