//! Reads. They map an offset or a timestamp to a range of a segment file. Only a search for a timestamp decodes
//! batches.

use std::fmt;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use millrace_protocol::records::TimestampType;
use rustix::io::Errno;

use super::Log;
use super::view::CachedPosition;
use crate::LogError;
use crate::disk::DiskFile;
use crate::scan::{LOOKUP_WINDOW_BYTES, Scan};
use crate::segment::Segment;

/// [`FileRange::is_cached`] tests one byte in this many, the usual size of the kernel's read-ahead.
const PROBE_BYTES: usize = 128 << 10;

/// Parameters of [`Log::read`].
#[derive(Debug, Clone, Copy)]
pub struct ReadRequest {
    /// The result starts with the batch that contains this offset, or with the next one.
    pub offset: i64,
    /// Largest size of the result.
    pub max_bytes: usize,
    /// The result ends before this offset: the high watermark for consumers, `i64::MAX` for replicas.
    pub upper_bound: i64,
    /// Return the first batch even if it is larger than `max_bytes`.
    pub min_one_batch: bool,
}

/// A range of an open file. It remains readable after the segment is deleted. The file of remote records is in memory.
#[derive(Clone)]
pub struct FileRange {
    source: Source,
    /// Start of the range in the file.
    pub position: u64,
    /// Size of the range in bytes.
    pub len: usize,
}

#[derive(Clone)]
enum Source {
    Disk(Arc<dyn DiskFile>, Arc<Segment>),
    /// Boxed, so that the ranges of local reads stay small.
    Memory(Box<Bytes>),
}

impl fmt::Debug for FileRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.segment() {
            Some(segment) => write!(f, "{}", segment.log_file().path().display())?,
            None => f.write_str("remote records")?,
        }
        write!(f, "[{}; {}]", self.position, self.len)
    }
}

impl From<Bytes> for FileRange {
    fn from(batches: Bytes) -> Self {
        Self { position: 0, len: batches.len(), source: Source::Memory(Box::new(batches)) }
    }
}

impl FileRange {
    pub(super) fn segment(&self) -> Option<&Arc<Segment>> {
        if let Source::Disk(_, segment) = &self.source { Some(segment) } else { None }
    }

    /// The bytes of the range, if they are in memory.
    #[must_use]
    pub fn in_memory(&self) -> Option<&[u8]> {
        let Source::Memory(bytes) = &self.source else { return None };
        Some(&bytes[self.position as usize..][..self.len])
    }

    /// The file descriptor for `sendfile`, or `None` if the disk has none. Use [`FileRange::read_at`] then.
    #[must_use]
    pub fn raw_fd(&self) -> Option<BorrowedFd<'_>> {
        if let Source::Disk(file, _) = &self.source { file.raw_fd() } else { None }
    }

    /// Whether a part of the range can be sent without waiting for the disk, judging by a few of its bytes. For records that
    /// were just appended, this needs no system call.
    #[must_use]
    pub fn is_cached(&self, part: Range<usize>) -> bool {
        let Source::Disk(file, segment) = &self.source else { return true };
        let has = |at: usize| {
            let read = file.read_cached(&mut [0], self.position + at as u64);
            !read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
        };
        // The first byte says little, because the previous read has ended there.
        let middles = (part.start + part.len().min(PROBE_BYTES) / 2..part.end).step_by(PROBE_BYTES);
        segment.is_recent(self.position + part.start as u64)
            || middles.chain(part.clone().next_back()).all(has)
    }

    /// Reads into `buf`, starting `skip` bytes into the range. Returns the number of bytes read, which is smaller
    /// than `buf` only at the end of the range.
    ///
    /// # Errors
    /// Those of the disk; `UnexpectedEof` if the file was truncated.
    pub fn read_at(&self, buf: &mut [u8], skip: usize) -> io::Result<usize> {
        let len = buf.len().min(self.len.saturating_sub(skip));
        self.read_exact_at(&mut buf[..len], skip).inspect_err(|error| self.note_error(error))?;
        Ok(len)
    }

    fn read_exact_at(&self, buf: &mut [u8], skip: usize) -> io::Result<()> {
        let position = self.position + skip as u64;
        let read = match &self.source {
            Source::Disk(file, _) => file.read_at(buf, position)?,
            Source::Memory(bytes) => {
                io::Read::read(&mut bytes.get(position as usize..).unwrap_or_default(), buf)?
            }
        };
        if read < buf.len() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }

    /// If the disk has caused `error`, the next [`Log::read`] of the segment fails. A response that has begun cannot report it.
    pub fn note_error(&self, error: &io::Error) {
        if Errno::from_io_error(error) == Some(Errno::IO)
            && let Some(segment) = self.segment()
        {
            segment.log_file().has_failed_read.store(true, Ordering::Relaxed);
        }
    }

    /// Reads the whole range.
    ///
    /// # Errors
    /// [`LogError::Storage`].
    pub fn read_to_bytes(&self) -> Result<Bytes, LogError> {
        let Some(segment) = self.segment() else {
            // A copy, so that a caller who keeps some records does not keep their whole object in the cache.
            return Ok(Bytes::copy_from_slice(self.in_memory().unwrap_or_default()));
        };
        let mut buf = BytesMut::zeroed(self.len);
        self.read_exact_at(&mut buf, 0)
            .inspect_err(|error| self.note_error(error))
            .map_err(segment.log_file().storage_error("read"))?;
        Ok(buf.freeze())
    }
}

/// The readable part of one segment.
struct ReadableSegment {
    segment: Arc<Segment>,
    /// Position at which the readable part ends.
    end_position: u64,
    /// The offset at `end_position`, if known.
    end_offset: Option<i64>,
    generation: u64,
    log_end_offset: i64,
}

impl ReadableSegment {
    /// Ends the readable part before the first damage after `offset`. Fails if the record at `offset` is damaged.
    fn stop_at_damage(&mut self, offset: i64) -> Result<(), LogError> {
        let Some(damage) = self.segment.damage().into_iter().find(|it| it.offsets.end > offset) else {
            return Ok(());
        };
        if damage.offsets.start <= offset {
            let reason = format!("the records at the offsets {:?} are damaged or missing", damage.offsets);
            return Err(LogError::BadFile { path: self.segment.log_file().path(), reason });
        }
        if damage.bytes.start < self.end_position {
            (self.end_position, self.end_offset) = (damage.bytes.start, None);
        }
        Ok(())
    }
}

impl Log {
    /// Finds the batches from an offset on. The result covers one segment; the next read continues with the next
    /// segment. It is `None` at the end of the log and at the upper bound, or if the first batch is too large.
    ///
    /// # Errors
    /// [`LogError::OffsetOutOfRange`] outside the log, [`LogError::Storage`]; [`LogError::BadFile`] at damaged records.
    pub fn read(&self, request: &ReadRequest) -> Result<Option<FileRange>, LogError> {
        self.checked_read(|| self.try_read(request, false))
    }

    /// As [`Log::read`], from [`Log::first_segment_offset`] on. Clients must not get the records before the start of the log.
    ///
    /// # Errors
    /// As [`Log::read`].
    pub fn read_with_deleted(&self, request: &ReadRequest) -> Result<Option<FileRange>, LogError> {
        self.checked_read(|| self.try_read(request, true))
    }

    /// Reads again if a segment was deleted or replaced before its file was opened. A failed read of a replica is damage, and not
    /// a failure of the whole disk, unless [`Log::check_failed_reads`] finds one.
    fn checked_read<T>(&self, read: impl Fn() -> Result<T, LogError>) -> Result<T, LogError> {
        let result = match read() {
            Err(LogError::Storage { kind: io::ErrorKind::NotFound, .. }) => read(),
            result => result,
        };
        result.map_err(|error| match (self.note_failed_read(&error), error) {
            (true, LogError::Storage { path, reason, .. }) => LogError::BadFile { path, reason },
            (_, error) => error,
        })
    }

    fn try_read(&self, request: &ReadRequest, with_deleted: bool) -> Result<Option<FileRange>, LogError> {
        let mut offset = request.offset;
        let mut readable = self.readable_segment(offset, request.upper_bound, with_deleted)?;
        while offset < request.upper_bound.min(readable.log_end_offset) {
            readable.stop_at_damage(offset)?;
            let position = self.position_of(&readable, offset, None)?;
            if let Some(position) = position.filter(|&position| position < readable.end_position) {
                return self.slice_at(&readable, position, request);
            }
            // Compaction removed all records from the offset to the end of the segment.
            let next_base = {
                let view = self.view.read();
                let base_offset = readable.segment.base_offset();
                let next = view.segments.partition_point(|segment| segment.base_offset() <= base_offset);
                view.segments.get(next).map(|segment| segment.base_offset())
            };
            let Some(next_base) = next_base.filter(|&next_base| next_base > offset) else { break };
            offset = next_base;
            readable = self.readable_segment(offset, request.upper_bound, with_deleted)?;
        }
        Ok(None)
    }

    /// The segment that contains `offset`, up to `upper_bound`.
    fn readable_segment(
        &self,
        offset: i64,
        upper_bound: i64,
        with_deleted: bool,
    ) -> Result<ReadableSegment, LogError> {
        let view = self.view.read();
        let (log_start, log_end) = (view.start_offset, view.end_offset);
        let is_stored = || with_deleted && offset >= view.segments[0].base_offset();
        if offset < log_start && !is_stored() || offset > log_end {
            return Err(LogError::OffsetOutOfRange { requested: offset, log_start, log_end });
        }
        let at = view.segment_at(offset);
        let segment = Arc::clone(&view.segments[at]);
        let next_base = view.segments.get(at + 1).map(|next| next.base_offset());
        let mut readable = ReadableSegment {
            end_position: segment.size_bytes(),
            end_offset: next_base.is_none().then_some(log_end),
            segment,
            generation: view.generation,
            log_end_offset: log_end,
        };
        if upper_bound <= offset || upper_bound >= next_base.unwrap_or(log_end) {
            return Ok(readable);
        }
        let recent = view.recent_appends.find(upper_bound, 0);
        drop(view);
        if let Some(position) = self.position_of(&readable, upper_bound, recent)? {
            readable.end_position = position;
            readable.end_offset = Some(upper_bound);
        }
        Ok(readable)
    }

    /// Where the batch with `offset`, or the next one, starts in the segment, from the cache or the index.
    fn position_of(
        &self,
        readable: &ReadableSegment,
        offset: i64,
        recent: Option<CachedPosition>,
    ) -> Result<Option<u64>, LogError> {
        let segment = &readable.segment;
        let cached = recent.or_else(|| self.position_cache.lock().find(offset, readable.generation));
        match cached.filter(|cached| cached.segment_base == segment.base_offset()) {
            Some(cached) => Ok(Some(cached.position)),
            None => Ok(segment.locate(offset, readable.end_position)?),
        }
    }

    /// As many whole batches from `position` on as fit.
    fn slice_at(
        &self,
        readable: &ReadableSegment,
        position: u64,
        request: &ReadRequest,
    ) -> Result<Option<FileRange>, LogError> {
        let segment = &readable.segment;
        let mut end = readable.end_position;
        if end - position > request.max_bytes as u64 {
            // The index contains positions at which batches start, so that the log need not be read.
            end = self.batch_start_between(segment, position, position + request.max_bytes as u64)?;
            if end <= position {
                let first = segment.header_at(position, readable.end_position)?;
                if first.size_bytes() > request.max_bytes && !request.min_one_batch {
                    return Ok(None);
                }
                end = position + first.size_bytes() as u64;
            }
        }
        let log_file = segment.log_file();
        let has_failed = &log_file.has_failed_read;
        if has_failed.load(Ordering::Relaxed)
            && (self.is_replicated() || has_failed.swap(false, Ordering::Relaxed))
            || log_file.has_lost_pages.load(Ordering::Relaxed)
        {
            return Err(log_file.storage_error("read")(Errno::IO.into()));
        }
        let file = log_file.raw_reader()?;
        self.cache_end_position(readable, end, &*file)?;
        let len = (end - position) as usize;
        Ok(Some(FileRange { source: Source::Disk(file, Arc::clone(segment)), position, len }))
    }

    /// Caches the position at which the reader will continue.
    fn cache_end_position(
        &self,
        readable: &ReadableSegment,
        end: u64,
        file: &dyn DiskFile,
    ) -> Result<(), LogError> {
        let offset = if end < readable.end_position {
            // A read that jumps ahead in uncached data makes Linux start its read-ahead again, with small pages.
            if !readable.segment.is_recent(end) {
                return Ok(());
            }
            let mut base_offset = [0; 8];
            let read = file.read_at(&mut base_offset, end);
            let read = read.map_err(readable.segment.log_file().storage_error("read"))?;
            (read == 8).then(|| i64::from_be_bytes(base_offset))
        } else {
            readable.end_offset
        };
        if let Some(offset) = offset {
            let segment_base = readable.segment.base_offset();
            let mut cache = self.position_cache.lock();
            cache.reserve_all();
            cache.put(CachedPosition { offset, segment_base, position: end }, readable.generation);
        }
        Ok(())
    }
}

/// A record found by its timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetAndTimestamp {
    /// Offset of the record.
    pub offset: i64,
    /// Timestamp of the record in milliseconds since 1970.
    pub timestamp_ms: i64,
    /// Leader epoch of its batch, or -1.
    pub leader_epoch: i32,
}

impl Log {
    /// The first record whose timestamp is `timestamp_ms` or later (ListOffsets).
    ///
    /// # Errors
    /// [`LogError::Storage`], [`LogError::BadFile`].
    pub fn offset_for_timestamp(&self, timestamp_ms: i64) -> Result<Option<OffsetAndTimestamp>, LogError> {
        self.checked_read(|| self.find_timestamp(timestamp_ms))
    }

    fn find_timestamp(&self, timestamp_ms: i64) -> Result<Option<OffsetAndTimestamp>, LogError> {
        let (segments, start_offset) = self.readable_segments();
        for segment in segments {
            if segment.verified_max_timestamp()?.timestamp_ms < timestamp_ms {
                continue;
            }
            self.verify_indexes(&segment)?;
            let from = segment.offset_before_timestamp(timestamp_ms)?.max(start_offset);
            let found = self.find_record(&segment, from, timestamp_ms, start_offset)?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The first record with the largest timestamp (KIP-734), or `None` if no record has a timestamp.
    ///
    /// # Errors
    /// [`LogError::Storage`], [`LogError::BadFile`].
    pub fn max_timestamp(&self) -> Result<Option<OffsetAndTimestamp>, LogError> {
        self.checked_read(|| self.find_max_timestamp())
    }

    fn find_max_timestamp(&self) -> Result<Option<OffsetAndTimestamp>, LogError> {
        let (segments, start_offset) = self.readable_segments();
        let mut latest: Option<(i64, Arc<Segment>)> = None;
        for segment in segments {
            let max = segment.verified_max_timestamp()?;
            if max.timestamp_ms >= 0 && latest.as_ref().is_none_or(|(ms, ..)| max.timestamp_ms > *ms) {
                latest = Some((max.timestamp_ms, segment));
            }
        }
        let Some((_, segment)) = latest else { return Ok(None) };
        self.verify_indexes(&segment)?;
        let max = segment.max_timestamp()?;
        self.find_record(&segment, max.offset.max(start_offset), max.timestamp_ms, start_offset)
    }

    fn readable_segments(&self) -> (Vec<Arc<Segment>>, i64) {
        let view = self.view.read();
        (view.segments[view.segment_at(view.start_offset)..].to_vec(), view.start_offset)
    }

    /// The first record of a segment whose timestamp is `timestamp_ms` or later and whose offset is at least
    /// `start_offset`. The search starts with the batch that contains `from`.
    fn find_record(
        &self,
        segment: &Segment,
        from: i64,
        timestamp_ms: i64,
        start_offset: i64,
    ) -> Result<Option<OffsetAndTimestamp>, LogError> {
        let limit = segment.size_bytes();
        let limit_bytes = self.config().message.decompressed_max_bytes as usize;
        let Some(position) = segment.locate(from, limit)? else { return Ok(None) };
        let mut scan = Scan::new(segment.log_file(), position, limit, LOOKUP_WINDOW_BYTES)?;
        while let Some((position, header)) = scan.next_header()? {
            if header.max_timestamp < timestamp_ms {
                continue;
            }
            let found = |offset, timestamp_ms| {
                let leader_epoch = header.leader_epoch;
                Ok(Some(OffsetAndTimestamp { offset, timestamp_ms, leader_epoch }))
            };
            if header.attributes.timestamp_type() == TimestampType::LogAppendTime
                && header.base_offset >= start_offset
            {
                return found(header.base_offset, header.max_timestamp);
            }
            let mut scan = Scan::new(segment.log_file(), position, limit, header.size_bytes())?;
            let Some((_, batch)) = scan.next_batch()? else { return Ok(None) };
            for record in batch.body(limit_bytes)?.refs() {
                let record = record?;
                if record.timestamp_ms >= timestamp_ms && record.offset >= start_offset {
                    return found(record.offset, record.timestamp_ms);
                }
            }
        }
        Ok(None)
    }
}
