//! The compression codecs of record batches. The size of decompressed data is limited.

mod lz4;
mod snappy;
mod stream;
mod zstd;

use std::fmt;
use std::io::{self, Read, Write};

use bytes::Bytes;

use super::RecordsError;

pub(super) use lz4::{set_v0_header_checksum, set_v1_header_checksum};
pub(super) use stream::Stream;

/// A compression codec. The discriminants are Kafka's codec ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// Gzip (RFC 1952).
    Gzip,
    /// Snappy.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard (KIP-110).
    Zstd,
}

impl Compression {
    /// All codecs, sorted by id.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// The codec with this id, which is in the low three attribute bits of a batch.
    ///
    /// # Errors
    /// [`RecordsError::UnknownCodec`].
    pub fn from_bits(bits: u8) -> Result<Self, RecordsError> {
        Self::ALL.get(usize::from(bits)).copied().ok_or(RecordsError::UnknownCodec(bits))
    }

    /// The codec id, for the low three attribute bits of a batch.
    #[must_use]
    pub fn bits(self) -> u8 {
        self as u8
    }

    /// Kafka's name, as in `compression.type`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Decompresses `input` to at most `limit_bytes`.
///
/// # Errors
/// [`RecordsError::Decompress`] if the data is invalid, [`RecordsError::TooLarge`] above the limit.
pub fn decompress(codec: Compression, input: &[u8], limit_bytes: usize) -> Result<Bytes, RecordsError> {
    let output = match codec {
        Compression::None if input.len() > limit_bytes => return Err(RecordsError::TooLarge { limit_bytes }),
        Compression::None => input.to_vec(),
        Compression::Gzip => {
            read_bounded(codec, flate2::bufread::MultiGzDecoder::new(input), input.len(), limit_bytes)?
        }
        Compression::Snappy => snappy::decompress(input, limit_bytes)?,
        Compression::Lz4 => lz4::decompress(input, limit_bytes)?,
        Compression::Zstd => zstd::decompress(input, limit_bytes)?,
    };
    Ok(Bytes::from(output))
}

/// Compresses `input`. Only gzip and zstd use `level`; `None` is the codec's default.
///
/// # Errors
/// [`RecordsError::Compress`].
pub fn compress(codec: Compression, level: Option<i32>, input: &[u8]) -> Result<Vec<u8>, RecordsError> {
    match codec {
        Compression::None => Ok(input.to_vec()),
        Compression::Gzip => gzip(level, input).map_err(|error| compression_error(codec, &error)),
        Compression::Snappy => snappy::compress(input),
        Compression::Lz4 => lz4::compress(input),
        Compression::Zstd => zstd::compress(level, input),
    }
}

fn gzip(level: Option<i32>, input: &[u8]) -> io::Result<Vec<u8>> {
    let level = level.and_then(|level| u32::try_from(level).ok());
    // At level 1, zlib-rs uses only fixed codes, so its output is much larger than that of Kafka's zlib.
    let level = level.map(|level| if level == 1 { 2 } else { level.min(9) });
    let level = level.map_or_else(flate2::Compression::default, flate2::Compression::new);
    let mut encoder = flate2::write::GzEncoder::new(Vec::with_capacity(input.len() / 2 + 64), level);
    encoder.write_all(input)?;
    encoder.finish()
}

fn decompression_error(codec: Compression, reason: impl fmt::Display) -> RecordsError {
    RecordsError::Decompress { codec, reason: reason.to_string() }
}

fn compression_error(codec: Compression, reason: &dyn fmt::Display) -> RecordsError {
    RecordsError::Compress { codec, reason: reason.to_string() }
}

/// Reads all output of a decoder, up to the limit.
fn read_bounded(
    codec: Compression,
    decoder: impl Read,
    input_bytes: usize,
    limit_bytes: usize,
) -> Result<Vec<u8>, RecordsError> {
    let mut output = Vec::with_capacity(input_bytes.saturating_mul(4).min(limit_bytes));
    let mut bounded = decoder.take(limit_bytes as u64 + 1);
    bounded.read_to_end(&mut output).map_err(|error| decompression_error(codec, error))?;
    if output.len() > limit_bytes {
        return Err(RecordsError::TooLarge { limit_bytes });
    }
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn any_codec() -> impl Strategy<Value = Compression> {
        proptest::sample::select(Compression::ALL.to_vec())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn data_round_trips(codec in any_codec(), data in proptest::collection::vec(0u8..8, 0..100_000)) {
            let compressed = compress(codec, None, &data).unwrap();
            prop_assert_eq!(&decompress(codec, &compressed, data.len()).unwrap()[..], &data[..]);
            if !data.is_empty() {
                let error = decompress(codec, &compressed, data.len() - 1).unwrap_err();
                prop_assert_eq!(error, RecordsError::TooLarge { limit_bytes: data.len() - 1 });
            }
        }

        #[test]
        fn invalid_data_stays_in_the_limit(codec in any_codec(), data: Vec<u8>, flip: usize) {
            if let Ok(out) = decompress(codec, &data, 1000) {
                prop_assert!(out.len() <= 1000);
            }
            let mut compressed = compress(codec, None, &data).unwrap();
            let at = flip % compressed.len().max(1);
            if let Some(byte) = compressed.get_mut(at) {
                *byte ^= 0x55;
            }
            if let Ok(out) = decompress(codec, &compressed, 1000) {
                prop_assert!(out.len() <= 1000);
            }
        }
    }

    #[test]
    fn higher_levels_compress_better() {
        let text: String = (0..20_000).map(|n| format!("customer-{} ", n * n % 10_007 % 100)).collect();
        for (codec, low, high) in [(Compression::Gzip, 1, 9), (Compression::Zstd, 1, 19)] {
            let compressed = |level| compress(codec, Some(level), text.as_bytes()).unwrap();
            assert!(compressed(high).len() < compressed(low).len(), "{codec}");
            assert_eq!(decompress(codec, &compressed(high), text.len()).unwrap(), text.as_bytes());
        }
    }

    #[test]
    fn decompression_stops_at_the_limit() {
        let zeros = vec![0u8; 64 << 20];
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            let bomb = compress(codec, None, &zeros).unwrap();
            let error = decompress(codec, &bomb, 1 << 20).unwrap_err();
            assert_eq!(error, RecordsError::TooLarge { limit_bytes: 1 << 20 }, "{codec}");
        }
    }
}
