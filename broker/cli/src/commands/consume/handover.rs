//! Hands records over to standard output, for `millrace consume` and `kafka-console-consumer`. An offset is committed only if
//! the write has succeeded.

use millrace_client::{Consumer, ConsumerRecord};

use super::{pipe, seek_back};
use crate::commands::failure::Failure;
use crate::io::Io;

/// Prints the records of a consumer, and returns their number. If the output breaks, the consumer goes back to the first one,
/// so that none is committed. A failure of `print` ends the command after that record.
pub(crate) fn write_out<O: AsMut<Io>>(
    consumer: &mut Consumer,
    records: &[ConsumerRecord],
    out: &mut O,
    mut print: impl FnMut(&ConsumerRecord, &mut O) -> Result<(), Failure>,
) -> Result<usize, Failure> {
    let mut count = 0;
    let result = records.iter().try_for_each(|record| {
        count += 1;
        print(record, out)
    });
    let io = out.as_mut();
    io.flush();
    let count = if io.is_broken() { 0 } else { count };
    seek_back(consumer, &records[count..])?;
    result.map(|()| count)
}

/// The warning at the end of a command whose reader has left first, as `head` does.
pub(crate) fn unread_warning(io: &Io) -> Option<&'static str> {
    (io.has_consumed_records && io.is_pipe && pipe::is_closed()).then_some(
        "the reader has closed the pipe, and any records that it has left there count as consumed; `millrace groups reset` \
         delivers them again, and --max-messages takes only some records",
    )
}
