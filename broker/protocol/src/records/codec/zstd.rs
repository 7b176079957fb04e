//! Zstandard. Contexts are reused, because creating one takes longer than a small batch.

use std::cell::RefCell;

use zstd::zstd_safe::{self, CCtx, DCtx, InBuffer, OutBuffer, ResetDirective};

use super::{Compression, compression_error, decompression_error};
use crate::records::RecordsError;

/// `ZSTD_error_dstSize_tooSmall`.
const DESTINATION_TOO_SMALL: usize = 70;
/// Java's producer writes no content size. Its records are decompressed a second time if they expand more than this.
const GUESSED_EXPANSION: usize = 16;
/// The output starts with at most this capacity, or with 8 times the input.
const SMALL_BYTES_MAX: usize = 1 << 20;

/// The flag of a frame that has no window descriptor.
const SINGLE_SEGMENT: u8 = 0x20;
/// The descriptor of 128 MiB, which is the largest window that consumers accept.
const WINDOW_DESCRIPTOR_MAX: u8 = 0x88;

thread_local! {
    static DECODER: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
    static ENCODER: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
}

pub(super) fn compress(level: Option<i32>, input: &[u8]) -> Result<Vec<u8>, RecordsError> {
    let level = level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL);
    let mut output = Vec::with_capacity(zstd_safe::compress_bound(input.len()));
    ENCODER
        .with_borrow_mut(|encoder| encoder.compress(&mut output, input, level))
        .map_err(|code| compression_error(Compression::Zstd, &zstd_safe::get_error_name(code)))?;
    Ok(output)
}

/// Does not stream, which would need a window of up to 128 MiB besides the output.
pub(super) fn decompress(input: &[u8], limit_bytes: usize) -> Result<Vec<u8>, RecordsError> {
    // The size in the frame header may be missing or wrong, and more frames may follow.
    let claimed = match zstd_safe::get_frame_content_size(input) {
        Ok(Some(size)) => usize::try_from(size).unwrap_or(usize::MAX),
        Ok(None) => input.len().saturating_mul(GUESSED_EXPANSION).max(4096),
        Err(_) => return Err(decompression_error(Compression::Zstd, "bad frame header")),
    };
    let mut capacity = claimed.min(input.len().saturating_mul(8).max(SMALL_BYTES_MAX)).min(limit_bytes);
    loop {
        let mut output = Vec::with_capacity(capacity);
        match DECODER.with_borrow_mut(|decoder| decoder.decompress(&mut output, input)) {
            Ok(bytes) => {
                // Readers keep many small batches at a time, and count only their lengths.
                if bytes <= SMALL_BYTES_MAX {
                    output.shrink_to_fit();
                }
                return Ok(output);
            }
            Err(code) if code.wrapping_neg() == DESTINATION_TOO_SMALL => {
                if capacity >= limit_bytes {
                    return Err(RecordsError::TooLarge { limit_bytes });
                }
                capacity = capacity.saturating_mul(4).max(4096).min(limit_bytes);
            }
            Err(code) => return Err(invalid(code)),
        }
    }
}

pub(super) type Context = DCtx<'static>;

/// Concatenated frames, which are read as a stream, as Java's consumer reads them.
pub(super) struct Frames<'a> {
    input: InBuffer<'a>,
    is_in_frame: bool,
}

impl<'a> Frames<'a> {
    pub(super) fn new(input: &'a [u8]) -> Self {
        Self { input: InBuffer::around(input), is_in_frame: false }
    }

    /// Decompresses into `output`. Returns the number of bytes, or `None` after the last frame.
    pub(super) fn next_piece(
        &mut self,
        context: &mut Context,
        output: &mut [u8],
    ) -> Result<Option<usize>, RecordsError> {
        let has_input = self.input.pos() < self.input.src.len();
        if !self.is_in_frame {
            if !has_input {
                return Ok(None);
            }
            self.check_window()?;
            // The previous batch may have ended within a frame.
            context.reset(ResetDirective::SessionOnly).map_err(invalid)?;
        }

        let mut output = OutBuffer::around(output);
        self.is_in_frame = context.decompress_stream(&mut output, &mut self.input).map_err(invalid)? != 0;
        if self.is_in_frame && !has_input && output.pos() == 0 {
            return Err(decompression_error(Compression::Zstd, "incomplete frame"));
        }
        Ok(Some(output.pos()))
    }

    fn check_window(&self) -> Result<(), RecordsError> {
        let frame = &self.input.src[self.input.pos()..];
        // libzstd ignores the window of a frame that fits into the output, and Java's consumer has a smaller output.
        if let Some(&[flags, window, ..]) = frame.strip_prefix(&zstd_safe::MAGICNUMBER.to_le_bytes())
            && flags & SINGLE_SEGMENT == 0
            && window > WINDOW_DESCRIPTOR_MAX
        {
            return Err(decompression_error(Compression::Zstd, "the window is larger than 128 MiB"));
        }
        Ok(())
    }
}

fn invalid(code: usize) -> RecordsError {
    decompression_error(Compression::Zstd, zstd_safe::get_error_name(code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streamed_frames_without_a_content_size_are_read() {
        let data = vec![42u8; 3 << 20];
        let streamed = zstd::stream::encode_all(&data[..], 3).unwrap();
        assert_eq!(decompress(&streamed, data.len()).unwrap(), data);
    }

    /// Reads two equal frames, each of which has a block of four bytes and then an empty block.
    fn read(window: u8, declared_bytes: u32) -> Result<usize, RecordsError> {
        let header = [0x28, 0xb5, 0x2f, 0xfd, 0x80, window];
        let input = [&header[..], &declared_bytes.to_le_bytes(), b"\x20\0\0text\x01\0\0"].concat().repeat(2);
        let (mut frames, mut context) = (Frames::new(&input), Context::create());
        std::iter::from_fn(|| frames.next_piece(&mut context, &mut [0; 100]).transpose()).sum()
    }

    /// Before version 1.6, libzstd does not compare the sizes in a stream whose last block is empty.
    #[test]
    fn a_frame_must_have_its_declared_size() {
        assert_eq!(read(0x58, 4), Ok(8));
        assert!(read(0x58, 100_000).unwrap_err().to_string().contains("corruption"));
    }

    #[test]
    fn the_limit_of_the_window_applies_to_small_frames() {
        assert_eq!(read(0x88, 4), Ok(8));
        assert!(read(0x89, 4).unwrap_err().to_string().contains("window"));
    }
}
