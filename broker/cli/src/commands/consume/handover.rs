//! Hands records over to standard output, for `millrace consume` and `kafka-console-consumer`. An offset is committed only if
//! the write has succeeded.

use millrace_client::{Consumer, ConsumerRecord};

use super::seek_back;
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
