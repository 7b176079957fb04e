//! What the fuzz targets in `bin/` share.

use std::path::{Path, PathBuf};

#[cfg(feature = "millrace-protocol")]
use millrace_protocol::records::{BATCH_HEADER_BYTES, LOG_OVERHEAD_BYTES, MAGIC_OFFSET, MAGIC_V2, crc32c};

/// A time after that of all sample records.
pub const NOW_MS: i64 = 1_800_000_000_000;
/// The limit for decompressed records.
pub const RECORDS_BYTES_MAX: usize = 1 << 16;

/// A path in the repository.
pub fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

/// Writes valid inputs to the directory `FUZZ_CORPUS`, before libFuzzer reads it.
pub fn write_seeds(seeds: impl IntoIterator<Item = Vec<u8>>) {
    let Some(corpus) = std::env::var_os("FUZZ_CORPUS") else { return };
    for (number, seed) in seeds.into_iter().enumerate() {
        std::fs::write(Path::new(&corpus).join(format!("seed-{number}")), seed).unwrap();
    }
}

/// Corrects the checksums of batches, as any client can. Without it, mutations would not get past the checksum.
#[cfg(feature = "millrace-protocol")]
pub fn correct_checksums(mut bytes: &mut [u8]) {
    const CRC: std::ops::Range<usize> = MAGIC_OFFSET + 1..MAGIC_OFFSET + 5;
    while bytes.len() >= BATCH_HEADER_BYTES && bytes[MAGIC_OFFSET] == MAGIC_V2 as u8 {
        let length = u32::from_be_bytes(bytes[8..LOG_OVERHEAD_BYTES].try_into().unwrap());
        let size = LOG_OVERHEAD_BYTES + length as usize;
        if !(BATCH_HEADER_BYTES..=bytes.len()).contains(&size) {
            return;
        }
        let (batch, rest) = bytes.split_at_mut(size);
        let crc = crc32c(&batch[CRC.end..]);
        batch[CRC].copy_from_slice(&crc.to_be_bytes());
        bytes = rest;
    }
}
