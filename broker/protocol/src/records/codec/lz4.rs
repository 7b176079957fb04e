//! LZ4 frames with 64 KiB blocks, as Java clients write them (`Lz4BlockOutputStream`).

use std::hash::Hasher as _;
use std::io::Write;

use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
use twox_hash::XxHash32;

use super::stream::Buffer;
use super::{Compression, compression_error, decompression_error, read_bounded};
use crate::records::RecordsError;

const FRAME_MAGIC: [u8; 4] = 0x184D_2204u32.to_le_bytes();

// The flags of a frame.
const VERSION_1: u8 = 0x40;
const INDEPENDENT_BLOCKS: u8 = 0x20;
const BLOCK_CHECKSUMS: u8 = 0x10;
const CONTENT_SIZE: u8 = 0x08;
const CONTENT_CHECKSUM: u8 = 0x04;
const DICTIONARY: u8 = 0x01;

/// The bit in a block's length that marks the block as uncompressed.
const UNCOMPRESSED: u32 = 1 << 31;
const END_MARK: [u8; 4] = [0; 4];
/// One byte of a block produces at most this many.
const EXPANSION_MAX: usize = 255;
/// A block ends with at least this many uncompressed bytes.
const LAST_LITERALS: usize = 5;
/// The last match starts at least this many bytes before the end of a decoder's buffer, which holds the largest block.
const LAST_MATCH_MARGIN: usize = 12;
const MATCH_BYTES_MIN: usize = 4;

pub(super) fn compress(input: &[u8]) -> Result<Vec<u8>, RecordsError> {
    let info = FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Independent);
    let output = Vec::with_capacity(input.len() / 2 + 64);
    let mut encoder = FrameEncoder::with_frame_info(info, output);
    let written =
        encoder.write_all(input).map_err(lz4_flex::frame::Error::from).and_then(|()| encoder.finish());
    written.map_err(|error| compression_error(Compression::Lz4, &error))
}

pub(super) fn decompress(input: &[u8], limit_bytes: usize) -> Result<Vec<u8>, RecordsError> {
    if !input.starts_with(&FRAME_MAGIC) {
        return Err(invalid("no frame magic"));
    }
    read_bounded(Compression::Lz4, FrameDecoder::new(input), input.len(), limit_bytes)
}

/// A frame that all consumers can read. `FrameDecoder` also takes linked blocks and a frame without an end, which Kafka's
/// `Lz4BlockInputStream` does not, and it allocates buffers for each frame.
pub(super) struct Frame<'a> {
    rest: &'a [u8],
    block_bytes_max: usize,
    has_block_checksums: bool,
    declared_bytes: Option<u64>,
    content_bytes: u64,
    content_hash: Option<XxHash32>,
}

impl<'a> Frame<'a> {
    pub(super) fn new(input: &'a [u8]) -> Result<Self, RecordsError> {
        let descriptor = input.strip_prefix(&FRAME_MAGIC).ok_or_else(|| invalid("no frame magic"))?;
        let mut rest = descriptor;
        let [flags, block_size] = take(&mut rest)?;
        let options = INDEPENDENT_BLOCKS | BLOCK_CHECKSUMS | CONTENT_SIZE | CONTENT_CHECKSUM;
        if flags & !options != VERSION_1 || !matches!(block_size, 0x40 | 0x50 | 0x60 | 0x70) {
            return Err(invalid("unsupported frame header"));
        }
        if flags & INDEPENDENT_BLOCKS == 0 {
            return Err(invalid("the blocks are linked, and Kafka's clients need independent blocks"));
        }

        let declared_bytes =
            if flags & CONTENT_SIZE == 0 { None } else { Some(u64::from_le_bytes(take(&mut rest)?)) };
        let computed = header_checksum(&descriptor[..descriptor.len() - rest.len()]);
        let [stored] = take(&mut rest)?;
        if stored != computed {
            return Err(invalid("wrong checksum of the frame header"));
        }

        Ok(Self {
            rest,
            block_bytes_max: 1 << (8 + 2 * (block_size >> 4)),
            has_block_checksums: flags & BLOCK_CHECKSUMS != 0,
            declared_bytes,
            content_bytes: 0,
            content_hash: (flags & CONTENT_CHECKSUM != 0).then(|| XxHash32::with_seed(0)),
        })
    }

    /// Decompresses a block into `buffer`. Returns its size, or `None` at the end of the frame.
    pub(super) fn next_block(&mut self, buffer: &mut Buffer) -> Result<Option<usize>, RecordsError> {
        let length = u32::from_le_bytes(take(&mut self.rest)?);
        if length == 0 {
            return self.check_end().map(|()| None);
        }
        let block = self.rest.split_off(..(length & !UNCOMPRESSED) as usize);
        let block = block
            .filter(|block| block.len() <= self.block_bytes_max)
            .ok_or_else(|| invalid("wrong block length"))?;
        if self.has_block_checksums
            && u32::from_le_bytes(take(&mut self.rest)?) != XxHash32::oneshot(0, block)
        {
            return Err(invalid("wrong checksum of a block"));
        }

        let bytes = if length & UNCOMPRESSED == 0 {
            let output = buffer.first(self.block_bytes_max.min(block.len() * EXPANSION_MAX));
            lz4_flex::block::decompress_into(block, output).map_err(invalid)?
        } else {
            buffer.first(block.len()).copy_from_slice(block);
            block.len()
        };
        let content = buffer.first(bytes);

        // liblz4, which most consumers use, relies on these two rules of the format. `lz4_flex` does not check them.
        if !block.ends_with(&content[bytes.saturating_sub(LAST_LITERALS)..]) {
            return Err(invalid("a block does not end with literals"));
        }
        let margin_bytes = LAST_MATCH_MARGIN.saturating_sub(self.block_bytes_max - bytes);
        if length & UNCOMPRESSED == 0 && has_match_within(block, margin_bytes) {
            return Err(invalid("a match is too close to the end of a block"));
        }
        // Consumers take an empty block for the end of the frame.
        if bytes == 0 && !self.rest.starts_with(&END_MARK) {
            return Err(invalid("an empty block is not the last one"));
        }

        self.content_bytes += bytes as u64;
        if let Some(hash) = &mut self.content_hash {
            hash.write(content);
        }
        Ok(Some(bytes))
    }

    fn check_end(&mut self) -> Result<(), RecordsError> {
        if self.declared_bytes.is_some_and(|bytes| bytes != self.content_bytes) {
            return Err(invalid("wrong size of the content"));
        }
        if let Some(hash) = &self.content_hash
            && u32::from_le_bytes(take(&mut self.rest)?) != hash.finish_32()
        {
            return Err(invalid("wrong checksum of the content"));
        }
        if self.rest.is_empty() { Ok(()) } else { Err(invalid("bytes after the frame")) }
    }
}

/// Whether a match starts less than `margin_bytes` before the end of the content. The block has been decompressed, so it is whole.
fn has_match_within(mut block: &[u8], margin_bytes: usize) -> bool {
    // Most blocks need not be read again, because their last bytes have no token that announces so few literals.
    let last_bytes = block.iter().rev().take(margin_bytes.saturating_sub(MATCH_BYTES_MIN));
    if !last_bytes.zip(0..).any(|(token, literals)| token >> 4 == literals) {
        return false;
    }

    let mut match_bytes = margin_bytes;
    while let Some(token) = block.split_off_first() {
        let literals = read_length(token >> 4, &mut block);
        // Two bytes with the offset of a match follow all literals but the last.
        if block.split_off(..literals + 2).is_none() {
            return match_bytes + literals < margin_bytes;
        }
        match_bytes = MATCH_BYTES_MIN + read_length(token & 0x0f, &mut block);
    }
    false
}

/// Reads a length that starts in four bits of a token. Each part with its largest value is followed by one more byte.
fn read_length(start: u8, block: &mut &[u8]) -> usize {
    let (mut length, mut continues) = (usize::from(start), start == 0x0f);
    while continues && let Some(&byte) = block.split_off_first() {
        length += usize::from(byte);
        continues = byte == u8::MAX;
    }
    length
}

fn take<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], RecordsError> {
    let (taken, rest) = input.split_first_chunk().ok_or_else(|| invalid("incomplete frame"))?;
    *input = rest;
    Ok(*taken)
}

fn invalid(reason: impl std::fmt::Display) -> RecordsError {
    decompression_error(Compression::Lz4, reason)
}

fn header_checksum(covered: &[u8]) -> u8 {
    (XxHash32::oneshot(0, covered) >> 8) as u8
}

/// Sets the header checksum of the LZ4 specification.
pub(in crate::records) fn set_v1_header_checksum(frame: &mut [u8]) {
    set_header_checksum(frame, FRAME_MAGIC.len());
}

/// Sets the header checksum of message format v0, which wrongly includes the frame's magic number (KAFKA-3160).
pub(in crate::records) fn set_v0_header_checksum(frame: &mut [u8]) {
    set_header_checksum(frame, 0);
}

fn set_header_checksum(frame: &mut [u8], covered_from: usize) {
    let Some(&flags) = frame.get(4) else { return };
    let content_size = if flags & CONTENT_SIZE != 0 { 8 } else { 0 };
    let dictionary = if flags & DICTIONARY != 0 { 4 } else { 0 };
    let checksum_at = 6 + content_size + dictionary;
    if frame.len() <= checksum_at || !frame.starts_with(&FRAME_MAGIC) {
        return;
    }
    frame[checksum_at] = header_checksum(&frame[covered_from..checksum_at]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn v0_header_checksums_are_converted() {
        let good = compress(b"some text, some text, some text").unwrap();
        let mut frame = good.clone();
        set_v0_header_checksum(&mut frame);
        assert_ne!(frame, good);
        assert!(decompress(&frame, 100).is_err());
        set_v1_header_checksum(&mut frame);
        assert_eq!(frame, good);
    }

    #[test]
    fn blocks_that_other_decoders_misread_are_refused() {
        let read = |blocks: &[u8]| {
            let input = [&compress(b"text").unwrap()[..7], blocks, &END_MARK].concat();
            let mut frame = Frame::new(&input)?;
            std::iter::from_fn(|| frame.next_block(&mut Buffer::default()).transpose())
                .sum::<Result<usize, RecordsError>>()
        };
        assert_eq!(read(b"\x0a\0\0\0\x18a\x01\0\x50bcdef"), Ok(18));
        assert_eq!(read(b"\x06\0\0\0\x18a\x01\0\x10b"), Err(invalid("a block does not end with literals")));
        assert_eq!(read(b"\x01\0\0\x80a\0\0\0\x80"), Ok(1));
        assert_eq!(read(b"\0\0\0\x80\x01\0\0\x80a"), Err(invalid("an empty block is not the last one")));
    }

    #[test]
    fn the_last_match_of_a_full_block_starts_twelve_bytes_before_its_end() {
        let read = |block_bytes: usize, last_match_bytes: u8| {
            // One literal and a long match, the last match, and five literals.
            let extension = block_bytes - 1 - 19 - usize::from(last_match_bytes) - 5;
            let last = [(extension % 255) as u8, last_match_bytes - 4, 1, 0];
            let block = [b"\x1fa\x01\0", &vec![255; extension / 255][..], &last, b"\x50bcdef"].concat();
            let input =
                [&compress(b"text").unwrap()[..7], &(block.len() as u32).to_le_bytes(), &block].concat();
            Frame::new(&input)?.next_block(&mut Buffer::default())
        };
        assert_eq!(read(65_536, 7), Ok(Some(65_536)));
        assert_eq!(read(65_535, 6), Ok(Some(65_535)));
        assert_eq!(read(65_536, 6), Err(invalid("a match is too close to the end of a block")));
        assert_eq!(read(65_534, 4), Err(invalid("a match is too close to the end of a block")));
    }

    #[test]
    fn a_stored_frame_can_end_with_an_empty_block() {
        let frame = [&FRAME_MAGIC[..], b"\x60\x40\x82", b"\x01\0\0\x80a\0\0\0\x80", &END_MARK].concat();
        assert_eq!(decompress(&frame, 100).unwrap(), b"a");
    }

    #[test]
    fn invalid_frames_are_unchanged() {
        for frame in [&b""[..], b"\x04\x22\x4d\x18", b"\x04\x22\x4d\x18\x61\x40\x82", &[0xff; 20]] {
            set_v1_header_checksum(&mut frame.to_vec());
        }
    }
}
