//! `millrace topics save` and `load`. The file has one JSON object in each line: the topic, its records as `consume --output json`
//! prints them, and their number, without which a file that was cut off would look complete.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{Context, SHA256};
use clap::Args;
use indicatif::ProgressBar;
use millrace_client::record_json::JsonRecord;
use millrace_client::{escape, units};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::copy::{ISOLATION, Source, SourceArgs};
use super::options::WriteArgs;
use super::schemas::{SavedSchema, SourceSchemas, Translator};
use super::writer::{Origin, Shape, Target, Writer};
use crate::records::input::{Framing, read_lines};
use crate::records::parser::{InputRecord, RecordParser};
use crate::records::scan::Scan;
use crate::records::search::Selector;
use crate::session::{Session, completion};
use crate::terminal::failure::Failure;
use crate::terminal::screen::{Screen, Unit};

const FORMAT: u32 = 1;
/// As for the brokers' data, other users have no access, and the umask decides about the group.
const FILE_MODE: u32 = 0o660;
const LINE_BYTES_MAX: usize = 256 << 20;
/// A larger number in a file is a mistake, and would create that many partitions.
const PARTITIONS_MAX: i32 = 100_000;

#[derive(Debug, Clone, Args)]
pub(super) struct SaveArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// The file to write
    file: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// Do not save the schemas that the records name
    #[arg(long)]
    ignore_schemas: bool,
}

#[derive(Debug, Clone, Args)]
pub(super) struct LoadArgs {
    /// The topic to write to; it is created if it does not exist
    #[arg(add = completion::topics())]
    topic: String,
    /// A file of `topics save`, or of `consume --output json`
    file: PathBuf,
    #[command(flatten)]
    write: WriteArgs,
}

/// The lines that are not records. A schema comes before the first record that names it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(clippy::enum_variant_names, reason = "they are the names in the file")]
enum Frame {
    SavedTopic {
        format: u32,
        name: String,
        #[serde(flatten)]
        shape: Shape,
    },
    SavedSchema(SavedSchema),
    SavedRecords(i64),
}

/// A file that is removed unless it has been renamed.
struct Partial(PathBuf);

impl Drop for Partial {
    fn drop(&mut self) {
        let _is_removed = fs::remove_file(&self.0).is_ok();
    }
}

pub(super) async fn save(session: &Session, args: SaveArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let path = args.file.as_path();
    match fs::symlink_metadata(path) {
        // The rename would replace a device or a link.
        Ok(found) if !found.is_file() => return Err(not_a_file(path)),
        Ok(_) if !args.force => {
            return Err(Failure::new(format!("{} exists", path.display())).hint("pass --force to replace it"));
        }
        _ if path == Path::new("-") => return Err(not_a_file(path)),
        _ => {}
    }
    let Source { topic, shape, ranges, filter } = args.source.resolve(session, screen).await?;
    let failed = |error: std::io::Error| Failure::file(path, &error);
    let partial = path.with_added_extension(format!("{:08x}.partial", fastrand::u32(..)));
    let file = File::options().write(true).create_new(true).mode(FILE_MODE).open(&partial);
    let mut out = BufWriter::new(file.map_err(failed)?);
    let partial = Partial(partial);
    let name = topic.name.to_string();
    let is_compacted = shape.settings.is_compacted();
    writeln!(out, "{}", json!(Frame::SavedTopic { format: FORMAT, name, shape })).map_err(failed)?;
    let (mut scan, mut count) = (Scan::start(session, ranges, ISOLATION, screen).await?, 0);
    let mut selector = Selector::new(session, filter);
    let mut schemas = SourceSchemas::new(session.admin(), &topic.name, &[], screen);
    while let Some(records) = scan.next_readable(screen).await? {
        selector.load(&records).await?;
        for record in records.iter().filter(|record| selector.matches(record, screen)) {
            if !args.ignore_schemas {
                for schema in schemas.first_named_by(record).await? {
                    writeln!(out, "{}", escape::json(&json!(Frame::SavedSchema(schema)).to_string()))
                        .map_err(failed)?;
                }
            }
            let line = JsonRecord { record, delivery_count: None }.line();
            if line.len() > LINE_BYTES_MAX {
                let (partition, offset) = (&record.partition, record.offset);
                return Err(Failure::new(format!("{partition}@{offset} is too large for a file"))
                    .hint("`millrace topics copy` has no such limit"));
            }
            writeln!(out, "{line}").map_err(failed)?;
            count += 1;
        }
    }
    let is_complete = scan.finish();
    selector.finish(is_compacted, screen);
    writeln!(out, "{}", json!(Frame::SavedRecords(count))).map_err(failed)?;
    out.flush().and_then(|()| out.get_ref().sync_all()).map_err(failed)?;
    fs::rename(&partial.0, path).map_err(failed)?;
    let directory = path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(failed)?;
    if screen.is_json() {
        screen.json(&json!({ "topic": &*topic.name, "records": count, "file": path.to_string_lossy() }));
    } else {
        screen.line(format!("saved {} to {}", units::plural(count, "record"), path.display()));
    }
    is_complete
}

fn not_a_file(path: &Path) -> Failure {
    Failure::usage(format!("{} is not a regular file", path.display()))
        .hint("in a pipe, use `millrace consume --output json` and `millrace produce --format json`")
}

/// Checks the whole file before it writes the first record.
pub(super) async fn load(session: &Session, args: LoadArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let path = args.file.as_path();
    let metadata = fs::metadata(path).map_err(|error| Failure::file(path, &error))?;
    if !metadata.is_file() {
        return Err(not_a_file(path));
    }
    let bar = screen.progress(Some(metadata.len()), Unit::Bytes);
    let mut translator = (!args.write.ignore_schemas)
        .then(|| Translator::new(session.admin(), &args.topic, &args.write, screen));
    let mut oldest_ms = i64::MAX;
    let note_time = async |_: i32, _: i64, record: InputRecord| {
        oldest_ms = record.timestamp_ms.filter(|ms| (0..oldest_ms).contains(ms)).unwrap_or(oldest_ms);
        Ok(())
    };
    let checked = read(path, &bar, translator.as_mut(), note_time).await;
    bar.finish_and_clear();
    let Contents { shape, digest, count, saved_count, warning } = checked?;
    if let Some(warning) = warning {
        screen.warn(warning);
    }
    if let Some(saved) = saved_count.filter(|saved| *saved != count) {
        return Err(Failure::new(format!("{} has {count} records, but {saved} were saved", path.display()))
            .hint(format!(
                "if you have added or removed lines, set saved_records in the last line to {count}"
            )));
    }
    let target = Target::find(session, &args.topic, &shape, screen).await?;
    if let Some(limit) = target.future_age_limit(session, &args.write).await? {
        limit.check(oldest_ms)?;
    }
    let mut writer =
        Writer::open(session, target, (Origin::File(&digest), &shape), &args.write, screen).await?;
    // An earlier run may have written the oldest record.
    if !writer.is_continued() {
        writer.check_age(oldest_ms)?;
    }
    let bar = screen.progress(Some(metadata.len()), Unit::Bytes);
    let write = async |partition: i32, number: i64, record: InputRecord| {
        writer.write(partition, number, &record).await
    };
    let written = read(path, &bar, translator.as_mut(), write).await;
    bar.finish_and_clear();
    if written?.digest != digest {
        return Err(Failure::new(format!("{} has changed while it was loaded", path.display())));
    }
    writer.finish(std::iter::empty(), None, "loaded", screen).await
}

struct Contents {
    shape: Shape,
    /// Of the lines with records.
    digest: String,
    count: i64,
    /// The number in the last line. Files of `consume` have none.
    saved_count: Option<i64>,
    /// About the first timestamp that looks like seconds.
    warning: Option<String>,
}

/// Passes each record to `each`, with its partition and its number in the file.
async fn read(
    path: &Path,
    bar: &ProgressBar,
    mut translator: Option<&mut Translator<'_>>,
    mut each: impl AsyncFnMut(i32, i64, InputRecord) -> Result<(), Failure>,
) -> Result<Contents, Failure> {
    let parser = RecordParser { is_json: true, ..RecordParser::default() };
    let mut lines = read_lines(None, vec![path.to_owned()], Framing::Text, LINE_BYTES_MAX);
    let (mut saved, mut saved_count, mut warning) = (None::<Shape>, None, None);
    let (mut digest, mut count, mut partitions) = (Context::new(&SHA256), 0, 0);
    while let Some(line) = lines.recv().await {
        let line = line?;
        bar.inc(line.bytes_read);
        let invalid = |reason: &str| Failure::new(format!("{}: {reason}", line.location));
        if saved_count.is_some() {
            return Err(
                invalid("the saved topic ends before this line").hint("load each saved file by itself")
            );
        }
        let mut record = match parser.json_record(&line.bytes) {
            Ok(record) => record,
            // The name of a frame is no field of a record.
            Err(reason) => {
                match serde_json::from_slice(&line.bytes) {
                    Ok(Frame::SavedTopic { format, .. }) if format != FORMAT => {
                        return Err(invalid(&frame_problem(&line.bytes).unwrap_or_default()));
                    }
                    Ok(Frame::SavedTopic { shape, .. })
                        if !(1..=PARTITIONS_MAX).contains(&shape.partitions) =>
                    {
                        return Err(invalid(&format!("'partitions' must be between 1 and {PARTITIONS_MAX}")));
                    }
                    Ok(Frame::SavedTopic { shape, .. }) if saved.is_none() && count == 0 => {
                        saved = Some(shape)
                    }
                    Ok(Frame::SavedTopic { .. }) => {
                        return Err(invalid("saved_topic must be in the first line"));
                    }
                    Ok(Frame::SavedSchema(schema)) => {
                        if let Some(translator) = &mut translator {
                            translator.add(schema)?;
                        }
                    }
                    Ok(Frame::SavedRecords(records)) => saved_count = Some(records),
                    Err(_) => return Err(invalid(&frame_problem(&line.bytes).unwrap_or(reason))),
                }
                continue;
            }
        };
        let partition = record.partition.ok_or_else(|| {
            invalid("the record has no 'partition'")
                .hint("`millrace produce --format json` chooses partitions by the keys")
        })?;
        let limit = saved.as_ref().map_or(PARTITIONS_MAX, |shape| shape.partitions);
        if !(0..limit).contains(&partition) {
            return Err(invalid(&format!("'partition' must be between 0 and {}", limit - 1)));
        }
        warning = warning.or_else(|| Some(format!("{}: {}", line.location, record.timestamp_warning()?)));
        digest.update(line.bytes.trim_ascii());
        if let Some(translator) = &mut translator {
            translator.translate(&mut record).await?;
        }
        each(partition, count, record).await?;
        (count, partitions) = (count + 1, partitions.max(partition + 1));
    }
    let file = path.display();
    let shape = match saved {
        Some(_) if saved_count.is_none() => {
            return Err(Failure::new(format!(
                "{file} is cut off: its last line, with saved_records, is missing"
            )));
        }
        Some(shape) => shape,
        None if count == 0 => return Err(Failure::new(format!("{file} has no records"))),
        None => Shape { partitions, ..Shape::default() },
    };
    Ok(Contents { shape, digest: hex::encode(digest.finish()), count, saved_count, warning })
}

/// What is wrong with a line that cannot be read, if it is meant as a [`Frame`].
fn frame_problem(line: &[u8]) -> Option<String> {
    let json: serde_json::Value = serde_json::from_slice(line).ok()?;
    let name =
        ["saved_topic", "saved_schema", "saved_records"].into_iter().find(|name| json.get(name).is_some())?;
    Some(match (json[name]["format"].as_u64(), serde_json::from_slice::<Frame>(line)) {
        (Some(format), _) if format > u64::from(FORMAT) => {
            format!("format {format} needs a newer version of millrace")
        }
        (_, Err(error)) => format!("{name} is not valid: {error}"),
        (_, Ok(_)) => format!("'format' must be {FORMAT}"),
    })
}
