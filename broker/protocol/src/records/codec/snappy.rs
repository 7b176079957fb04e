//! Snappy in the framing of Java clients (`SnappyOutputStream`). Raw blocks, which librdkafka and Go clients may send, can
//! be decompressed as well.

use super::{Compression, compression_error, decompression_error};
use crate::records::RecordsError;

const MAGIC: &[u8] = b"\x82SNAPPY\0";
const HEADER_BYTES: usize = 16;
/// Java's block size.
const BLOCK_BYTES: usize = 32 * 1024;

pub(super) fn compress(input: &[u8]) -> Result<Vec<u8>, RecordsError> {
    let mut output = Vec::with_capacity(HEADER_BYTES + input.len() / 2 + 64);
    output.extend_from_slice(MAGIC);
    output.extend_from_slice(&1i32.to_be_bytes());
    output.extend_from_slice(&1i32.to_be_bytes());
    let mut encoder = snap::raw::Encoder::new();
    for block in input.chunks(BLOCK_BYTES) {
        let length_at = output.len();
        output.resize(length_at + 4 + snap::raw::max_compress_len(block.len()), 0);
        let written = encoder
            .compress(block, &mut output[length_at + 4..])
            .map_err(|error| compression_error(Compression::Snappy, &error))?;
        output[length_at..length_at + 4].copy_from_slice(&(written as u32).to_be_bytes());
        output.truncate(length_at + 4 + written);
    }
    Ok(output)
}

pub(super) fn decompress(input: &[u8], limit_bytes: usize) -> Result<Vec<u8>, RecordsError> {
    let mut output = Vec::new();
    let mut blocks = Blocks::new(input)?;
    while let Some(block) = blocks.next_block()? {
        let from = output.len();
        if block.size_bytes > limit_bytes - from {
            return Err(RecordsError::TooLarge { limit_bytes });
        }
        output.resize(from + block.size_bytes, 0);
        block.decompress(&mut output[from..])?;
    }
    Ok(output)
}

/// The blocks that have not been read.
pub(super) enum Blocks<'a> {
    Raw(Option<&'a [u8]>),
    Framed(&'a [u8]),
}

pub(super) struct Block<'a> {
    compressed: &'a [u8],
    /// The decompressed size.
    pub(super) size_bytes: usize,
}

impl<'a> Blocks<'a> {
    pub(super) fn new(input: &'a [u8]) -> Result<Self, RecordsError> {
        if !input.starts_with(MAGIC) {
            return Ok(Self::Raw(Some(input)));
        }
        input.get(HEADER_BYTES..).map(Self::Framed).ok_or_else(|| invalid("incomplete header"))
    }

    pub(super) fn next_block(&mut self) -> Result<Option<Block<'a>>, RecordsError> {
        let (compressed, rest) = match *self {
            Self::Raw(None) | Self::Framed([]) => return Ok(None),
            Self::Raw(Some(block)) => (block, Self::Raw(None)),
            Self::Framed(rest) => {
                let (length, rest) =
                    rest.split_first_chunk().ok_or_else(|| invalid("incomplete block length"))?;
                let length = u32::from_be_bytes(*length) as usize;
                let (block, rest) =
                    rest.split_at_checked(length).ok_or_else(|| invalid("incomplete block"))?;
                (block, Self::Framed(rest))
            }
        };
        *self = rest;

        let size_bytes = snap::raw::decompress_len(compressed).map_err(invalid)?;
        // A copy element of three bytes produces at most 64 bytes, so a larger length is wrong.
        if size_bytes > compressed.len().div_ceil(3).saturating_mul(64) {
            return Err(invalid("the length is impossible"));
        }
        Ok(Some(Block { compressed, size_bytes }))
    }
}

impl Block<'_> {
    /// Fills `output`, which has the block's size.
    pub(super) fn decompress(&self, output: &mut [u8]) -> Result<(), RecordsError> {
        snap::raw::Decoder::new().decompress(self.compressed, output).map(drop).map_err(invalid)
    }
}

fn invalid(reason: impl std::fmt::Display) -> RecordsError {
    decompression_error(Compression::Snappy, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raw_blocks_are_decompressed() {
        let raw = snap::raw::Encoder::new().compress_vec(b"hello hello hello").unwrap();
        assert_eq!(decompress(&raw, 100).unwrap(), b"hello hello hello");
    }

    #[test]
    fn blocks_have_javas_framing() {
        let framed = compress(&[7u8; 40_000]).unwrap();
        assert_eq!(&framed[..16], b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01");
        assert_eq!(decompress(&framed, 40_000).unwrap(), [7u8; 40_000]);
    }
}
