//! Iterates over the batches of a log file through a window of bytes, without an index.

use std::sync::Arc;

use bytes::Bytes;
use millrace_protocol::records::{BATCH_HEADER_BYTES, Batch, BatchHeader, RecordsError};

use crate::LogError;
use crate::disk::DiskFile;
use crate::files::LogFile;
use crate::transactions::TransactionMarker;

/// Window of a scan that reads a few headers.
pub(crate) const LOOKUP_WINDOW_BYTES: usize = 4096;
/// Window of a scan over whole files.
pub(crate) const FULL_WINDOW_BYTES: usize = 1 << 20;

/// Why a scan stopped early.
#[derive(Debug)]
pub(crate) enum ScanError {
    /// There is no valid batch at `position`.
    Invalid { position: u64, error: RecordsError },
    /// The file could not be read.
    Disk(LogError),
}

impl ScanError {
    /// The error for a file whose batches were valid when they were written.
    pub(crate) fn into_log_error(self, file: &LogFile) -> LogError {
        match self {
            Self::Disk(error) => error,
            Self::Invalid { position, error } => LogError::BadFile {
                path: file.path().to_path_buf(),
                reason: format!("no batch at position {position}: {error}"),
            },
        }
    }
}

/// An iteration over the batches between two positions.
pub(crate) struct Scan<'a> {
    log: &'a LogFile,
    file: Arc<dyn DiskFile>,
    position: u64,
    end: u64,
    window: Vec<u8>,
    window_position: u64,
    window_bytes: usize,
}

impl<'a> Scan<'a> {
    /// Scans `log` from `position` to `end`, `window_bytes` at a time.
    pub(crate) fn new(
        log: &'a Arc<LogFile>,
        position: u64,
        end: u64,
        window_bytes: usize,
    ) -> Result<Self, LogError> {
        let file = log.reader()?;
        Ok(Self { log, file, position, end, window: Vec::new(), window_position: 0, window_bytes })
    }

    /// The next position and batch header. An invalid batch is [`LogError::BadFile`].
    pub(crate) fn next_header(&mut self) -> Result<Option<(u64, BatchHeader)>, LogError> {
        self.try_next_header().map_err(|error| error.into_log_error(self.log))
    }

    /// The next position and batch. An invalid batch is [`LogError::BadFile`].
    pub(crate) fn next_batch(&mut self) -> Result<Option<(u64, Batch)>, LogError> {
        self.try_next_batch().map_err(|error| error.into_log_error(self.log))
    }

    /// As [`Scan::next_header`], for files that may be damaged. The batch ends before the end of the scan; its
    /// records are not read.
    pub(crate) fn try_next_header(&mut self) -> Result<Option<(u64, BatchHeader)>, ScanError> {
        let position = self.position;
        if position >= self.end {
            return Ok(None);
        }
        let header = BatchHeader::parse(self.bytes(position, BATCH_HEADER_BYTES)?);
        let header = header.map_err(|error| ScanError::Invalid { position, error })?;
        self.check_size(position, &header, (self.end - position) as usize)?;
        self.position += header.size_bytes() as u64;
        Ok(Some((position, header)))
    }

    /// As [`Scan::next_batch`], for files that may be damaged. Copies the batch out of the window.
    pub(crate) fn try_next_batch(&mut self) -> Result<Option<(u64, Batch)>, ScanError> {
        let Some((position, header)) = self.try_next_header()? else { return Ok(None) };
        Ok(Some((position, self.batch_at(position, header)?)))
    }

    /// As [`Scan::try_next_header`], and decodes the batch if it is a transaction marker.
    pub(crate) fn try_next_with_marker(
        &mut self,
    ) -> Result<Option<(BatchHeader, Option<TransactionMarker>)>, ScanError> {
        let Some((position, header)) = self.try_next_header()? else { return Ok(None) };
        if !TransactionMarker::is_in(&header) {
            return Ok(Some((header, None)));
        }
        Ok(Some((header, TransactionMarker::parse(&self.batch_at(position, header)?))))
    }

    fn batch_at(&mut self, position: u64, header: BatchHeader) -> Result<Batch, ScanError> {
        let bytes = Bytes::copy_from_slice(self.bytes(position, header.size_bytes())?);
        self.check_size(position, &header, bytes.len())?;
        Ok(Batch { header, bytes })
    }

    fn check_size(&self, position: u64, header: &BatchHeader, available: usize) -> Result<(), ScanError> {
        let needed = header.size_bytes();
        if needed <= available {
            return Ok(());
        }
        Err(ScanError::Invalid { position, error: RecordsError::Short { needed, available } })
    }

    /// Up to `len` bytes at `position`, fewer at the end of the scan or the file.
    fn bytes(&mut self, position: u64, len: usize) -> Result<&[u8], ScanError> {
        let len = len.min((self.end - position) as usize);
        let window_end = self.window_position + self.window.len() as u64;
        if position < self.window_position || position + len as u64 > window_end {
            let window_bytes = len.max(self.window_bytes).min((self.end - position) as usize);
            self.window.resize(window_bytes, 0);
            let read = self.file.read_at(&mut self.window, position);
            let read =
                read.map_err(|error| ScanError::Disk(LogError::storage("read", &self.log.path())(error)))?;
            self.window.truncate(read);
            self.window_position = position;
        }
        let from = (position - self.window_position) as usize;
        Ok(&self.window[from..self.window.len().min(from + len)])
    }
}
