//! Reads the headers that say where a dead letter comes from and why (KIP-1191).

pub mod journal;

/// The start of the names of these headers.
pub const HEADER_PREFIX: &str = "__dlq.errors.";
/// Further headers are left out of [`DeadLetter::details`], and longer texts are cut.
const DETAILS_MAX: usize = 20;
const TEXT_BYTES_MAX: usize = 16 << 10;

/// The origin and cause of a dead letter.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct DeadLetter {
    /// The share group that has given the record up.
    pub group: String,
    /// The topic of the record.
    pub topic: String,
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// How often it was delivered.
    pub delivery_count: Option<i16>,
    /// The broker's text: the record was rejected, or delivered too often.
    pub message: Option<String>,
    /// The worker's text, such as an exception, without the colors of a terminal.
    pub reason: Option<String>,
    /// The other headers with the prefix, by the rest of their names.
    pub details: Vec<(String, String)>,
}

impl DeadLetter {
    /// The cause in one line. A Python traceback has the exception in its last line, and other texts in their first.
    pub fn cause_line(&self) -> Option<&str> {
        let text = self.reason.as_deref().or(self.message.as_deref()).unwrap_or_default().trim();
        if text.starts_with("Traceback") { text.lines().last() } else { text.lines().next() }
    }

    /// `None` if the headers are not those of a dead letter. Of repeated headers the last counts, as in Kafka's clients.
    pub fn parse<'a>(headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Option<Self> {
        let text =
            |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]).into_owned();
        let names = ["group", "topic", "partition", "offset", "delivery.count", "message", "reason"];
        let (mut known, mut details) = ([const { None::<String> }; 7], Vec::new());
        for (name, value) in headers {
            let Some(name) = name.strip_prefix(HEADER_PREFIX.as_bytes()) else { continue };
            match names.iter().position(|it| it.as_bytes() == name) {
                Some(index) => known[index] = value.map(text),
                None if details.len() < DETAILS_MAX => {
                    details.push((text(name), text(value.unwrap_or_default())))
                }
                None => {}
            }
        }
        let [group, topic, partition, offset, delivery_count, message, reason] = known;
        Some(Self {
            group: group?,
            topic: topic?,
            partition: partition?.parse().ok().filter(|partition| *partition >= 0)?,
            offset: offset?.parse().ok().filter(|offset| *offset >= 0)?,
            delivery_count: delivery_count.and_then(|count| count.parse().ok()),
            message,
            reason: reason.as_deref().map(crate::escape::without_colors),
            details,
        })
    }
}
