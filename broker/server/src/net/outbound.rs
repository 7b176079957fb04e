//! Sends responses in order. Consecutive chunks in memory are sent in one system call, and ranges of files with `sendfile`.

use std::collections::VecDeque;
use std::io::{self, IoSlice};

use bytes::Buf;
use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};
#[cfg(test)]
use tokio::io::AsyncWriteExt as _;
use tokio::io::Interest;
use tokio::net::TcpStream;

use millrace_log::FileRange;

use super::budget::BudgetPart;
use super::response::{Chunk, Response};
use super::stream::Stream;

/// Maximum number of chunks in one `sendmsg`.
const SLICES_MAX: usize = 32;
/// Maximum size of one `sendfile`, so that other connections are not delayed.
const SENDFILE_BYTES_MAX: usize = 1024 * 1024;
/// Buffer size for files without a descriptor.
const COPY_BYTES: usize = 64 * 1024;

/// The responses that wait to be sent on a connection.
#[derive(Debug, Default)]
pub(crate) struct Outbound {
    chunks: VecDeque<Chunk>,
    /// Memory of the responses, reserved until all have been sent.
    budget: Option<BudgetPart>,
}

impl Outbound {
    pub(crate) fn push(&mut self, response: Response) {
        self.chunks.extend(response.chunks);
        match (&mut self.budget, response.budget) {
            (Some(reserved), Some(more)) => reserved.merge(more),
            (none, Some(more)) => *none = Some(more),
            (_, None) => {}
        }
    }

    /// Releases the memory of the responses. Call it when all have been sent.
    pub(crate) fn release(&mut self) {
        self.budget = None;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Waits until the stream is writable, and sends once.
    pub(crate) async fn send_next(&mut self, stream: &mut Stream) -> io::Result<()> {
        match stream {
            Stream::Tcp(stream) => self.send_to_socket(stream).await,
            #[cfg(test)]
            Stream::Simulated(stream) => match self.chunks.pop_front() {
                Some(Chunk::Memory(bytes)) => stream.write_all(&bytes).await,
                Some(Chunk::File(range, _)) => stream.send_file(range),
                None => Ok(()),
            },
        }
    }

    async fn send_to_socket(&mut self, stream: &TcpStream) -> io::Result<()> {
        loop {
            stream.writable().await?;
            match stream.try_io(Interest::WRITABLE, || self.send_once(stream)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                sent => return sent,
            }
        }
    }

    fn send_once(&mut self, stream: &TcpStream) -> io::Result<()> {
        if let Some(Chunk::File(range, sent)) = self.chunks.front_mut() {
            *sent += send_file(stream, range, *sent)?;
            if *sent == range.len {
                self.chunks.pop_front();
            }
            return Ok(());
        }
        let mut sent = self.send_memory(stream)?;
        while sent > 0 {
            let Some(Chunk::Memory(bytes)) = self.chunks.front_mut() else { break };
            let step = sent.min(bytes.len());
            bytes.advance(step);
            sent -= step;
            if bytes.is_empty() {
                self.chunks.pop_front();
            }
        }
        Ok(())
    }

    /// Sends the chunks in memory before the next file.
    fn send_memory(&self, stream: &TcpStream) -> io::Result<usize> {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let mut count = 0;
        let mut flags = SendFlags::NOSIGNAL;
        for chunk in &self.chunks {
            match chunk {
                Chunk::Memory(bytes) if count < SLICES_MAX => {
                    slices[count] = IoSlice::new(bytes);
                    count += 1;
                }
                Chunk::Memory(_) | Chunk::File(..) => {
                    flags |= SendFlags::MORE;
                    break;
                }
            }
        }
        Ok(sendmsg(stream, &slices[..count], &mut SendAncillaryBuffer::default(), flags)?)
    }
}

fn send_file(stream: &TcpStream, range: &FileRange, skip: usize) -> io::Result<usize> {
    let max_bytes = (range.len - skip).min(SENDFILE_BYTES_MAX);
    let Some(file) = range.raw_fd() else { return send_copy(stream, range, skip, max_bytes) };
    let mut position = range.position + skip as u64;
    match rustix::fs::sendfile(stream, file, Some(&mut position), max_bytes)? {
        // The segment was truncated, so the response cannot be completed.
        0 => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "a segment ended before the range being sent")),
        sent => Ok(sent),
    }
}

/// Fallback for disks without file descriptors (`SimDisk`).
fn send_copy(stream: &TcpStream, range: &FileRange, skip: usize, max_bytes: usize) -> io::Result<usize> {
    let mut buffer = vec![0; max_bytes.min(COPY_BYTES)];
    let read = range.read_at(&mut buffer, skip)?;
    Ok(rustix::net::send(stream, &buffer[..read], SendFlags::NOSIGNAL)?)
}
