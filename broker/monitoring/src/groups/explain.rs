//! The sentences in which all programs show a verdict.

use millrace_protocol::groups::{GroupVerdict, TopicVerdict, Verdict};
use millrace_protocol::shell;

use super::rates::is_slow;

/// A sentence names the endangered offsets of this many partitions.
const NAMED_RANGES_MAX: usize = 4;
/// The usual interval of commits explains a shorter wait.
const SLOW_WAIT_MS: i64 = 10_000;

/// Puts a [`GroupVerdict`] into words.
pub trait Explain {
    /// The verdict with its details, without a full stop. It quotes a `client.id`, so escape it for a terminal.
    fn explain(&self) -> String;

    /// For a group that keeps up only for now: a sentence that says why, without a full stop.
    fn caveat(&self) -> Option<String>;

    /// Notes on facts about the group that may surprise a user, whatever the verdict is. Each note lacks its final full stop.
    fn notes(&self) -> Vec<String>;

    /// A sentence about [`GroupVerdict::endangered`], without a full stop. `None` if there are no such offsets.
    fn explain_endangered(&self) -> Option<String>;

    /// The command that prints the record at which a stalled or crashing group continues. It has no connection options.
    fn record_command(&self) -> Option<String>;
}

impl Explain for GroupVerdict {
    fn explain(&self) -> String {
        let none = TopicVerdict::default();
        let worst = self.worst().unwrap_or(&none);
        let alike = self.counted().filter(|topic| topic.code == worst.code);
        let others = match alike.map(|topic| i64::from(topic.partitions)).sum::<i64>() - 1 {
            ..=0 => String::new(),
            1 => " and in 1 other partition".to_owned(),
            others => format!(" and in {others} other partitions"),
        };
        let partition = if worst.partition < 0 {
            worst.name.clone()
        } else {
            format!("{}-{}", worst.name, worst.partition)
        };
        let client =
            if worst.client.is_empty() { String::new() } else { format!(", read by {}", worst.client) };
        let comma = if client.is_empty() || others.is_empty() { "" } else { "," };
        let place = format!("at offset {} of {partition}{client}{comma}{others}", worst.offset);

        // The rates are those of the last minutes, and can contradict a trend that includes bursts.
        let rates = worst
            .rates()
            .filter(|(read, written)| (read > written) == (worst.verdict() == Verdict::CatchingUp));
        let rates = rates.map(|rates| format!(": {}", both(rates)));
        let poll = if worst.is_in_poll {
            "; its member may be working on one poll, so lower max.poll.records"
        } else {
            ""
        };

        match self.verdict() {
            _ if self.misses_polls() => format!(
                "Members of {} leave because they do not poll within max.poll.interval.ms ({}); lower max.poll.records, or \
                 raise that interval",
                worst.name,
                duration(worst.missed_poll_ms.into())
            ),
            Verdict::Stalled if self.is_queue => {
                format!("Jobs of {partition} wait, and none was finished for {}", duration(worst.still_ms))
            }
            Verdict::Rebalancing | Verdict::Stalled if worst.is_unassigned => {
                format!(
                    "No member is assigned to {partition}; by default, clients notice it within five minutes"
                )
            }
            Verdict::Blocked if self.is_queue => format!("Jobs of {partition} wait for an open transaction"),
            Verdict::Unknown if worst.is_beyond_end => {
                format!("Not known: the committed offset {} is beyond the end of {partition}", worst.offset)
            }
            Verdict::Unknown if self.is_queue => {
                format!("Not known: no offsets from a leader or share coordinator of {}", worst.name)
            }
            Verdict::NoOffsets if self.is_queue => "No member has fetched yet".to_owned(),
            Verdict::Unused => "Not in use".to_owned(),
            Verdict::CaughtUp => "Caught up".to_owned(),
            Verdict::KeepingUp => self.caveat().unwrap_or_else(|| "Keeps up".to_owned()),
            Verdict::NotMeasured if worst.is_in_poll => {
                format!("Has not committed for {} in {partition}{poll}", duration(worst.still_ms))
            }
            Verdict::NotMeasured => match self.rates() {
                Some(rates) => format!("It is too early to tell whether it keeps up: {}", both(rates)),
                None => "Has unread records; its speed is not known yet".to_owned(),
            },
            Verdict::Rebalancing => "Rebalancing: partitions move between members".to_owned(),
            Verdict::CatchingUp if worst.catch_up_ms < 0 => {
                format!("Catches up{}", rates.unwrap_or_default())
            }
            Verdict::CatchingUp => {
                format!(
                    "Catches up in about {}{}{poll}",
                    duration(worst.catch_up_ms),
                    rates.unwrap_or_default()
                )
            }
            Verdict::Unknown => format!("Not known: no leader reports the end offset in {partition}{others}"),
            Verdict::NoOffsets if self.topics.is_empty() => "No committed offsets yet".to_owned(),
            Verdict::NoOffsets => format!("No committed offsets yet in {}", worst.name),
            Verdict::FallingBehind if worst.is_overtaken => {
                format!("Falls behind: records of {} are deleted before it reads them", worst.name)
            }
            Verdict::FallingBehind if worst.is_resuming => {
                format!(
                    "Reads {} again after a pause; it is too early to tell whether it catches up",
                    worst.name
                )
            }
            Verdict::FallingBehind => {
                let rates = rates.unwrap_or_else(|| ": reads too little to end its backlog".to_owned());
                format!("Falls behind in {partition}{client}{rates}{poll}")
            }
            Verdict::Blocked => format!("Waits for an open transaction {place}"),
            Verdict::NoMembers if self.has_members => format!("No consumer is running for {}", worst.name),
            Verdict::NoMembers => "No consumer is running".to_owned(),
            Verdict::Stalled => format!("Has not advanced for {} {place}", duration(worst.still_ms)),
            Verdict::Crashing => format!("One member after another leaves {place}"),
        }
    }

    fn caveat(&self) -> Option<String> {
        let worst = self.worst().filter(|worst| worst.verdict() == Verdict::KeepingUp && !self.is_queue)?;
        if !self.has_members && !worst.is_assigned_by_hand {
            return Some("Has no members, but no record is late yet".to_owned());
        }
        let rates = self.rates().filter(|rates| is_slow(*rates))?;
        (worst.wait_ms > SLOW_WAIT_MS).then(|| format!("No record is late yet, but it {}", both(rates)))
    }

    fn notes(&self) -> Vec<String> {
        let plural =
            |count: i32, one: &str, many: &str| format!("{count} {}", if count == 1 { one } else { many });
        let largest = self.counted().max_by_key(|topic| topic.partition_count);
        let idle = largest.filter(|_| self.idle_members > 0).map(
            |TopicVerdict { name, partition_count, .. }| {
                let partitions = plural(*partition_count, "partition", "partitions");
                format!(
                    "{} idle, because {name} has {partitions}",
                    plural(self.idle_members, "member is", "members are")
                )
            },
        );
        let by_hand = self.counted().any(|topic| topic.is_assigned_by_hand);
        let by_hand = by_hand
            .then(|| "Its consumers commit without joining the group, as they do with assign()".to_owned());

        let dropped = self.topics.iter().filter(|topic| topic.is_dropped).map(|TopicVerdict { name, .. }| {
            format!(
                "The members no longer subscribe to {name}, so it does not count. If that is intended, delete only its \
                 offsets: {}",
                shell::command("groups delete", &self.group_id, &[("--topic", name)])
            )
        });
        idle.into_iter().chain(by_hand).chain(dropped).collect()
    }

    fn explain_endangered(&self) -> Option<String> {
        let named = self.endangered().take(NAMED_RANGES_MAX).map(|(topic, partition, offsets)| match offsets
            .end
            .saturating_sub(1)
        {
            last if last == offsets.start => format!("offset {last} of {topic}-{partition}"),
            last => format!("offsets {} to {last} of {topic}-{partition}", offsets.start),
        });
        let named = Vec::from_iter(named).join(", ");
        let others = match self.endangered().skip(NAMED_RANGES_MAX).count() {
            0 => String::new(),
            1 => " and offsets of 1 other partition".to_owned(),
            others => format!(" and offsets of {others} other partitions"),
        };
        (!named.is_empty())
            .then(|| format!("A rebalance can skip {named}{others}, because the group has no commit there"))
    }

    fn record_command(&self) -> Option<String> {
        let TopicVerdict { name, partition, offset, .. } =
            self.worst().filter(|worst| !self.is_queue && !worst.is_unassigned && !self.misses_polls())?;
        matches!(self.verdict(), Verdict::Stalled | Verdict::Crashing)
            .then(|| format!("millrace consume {name}:{partition} --from {offset} --count 1 --verbose"))
    }
}

fn both((read, written): (f64, f64)) -> String {
    format!("reads {}/s, {}/s are written", rate(read), rate(written))
}

fn rate(per_second: f64) -> String {
    format!("{per_second:.*}", usize::from(per_second < 10.0))
}

/// Formats a duration in its two largest units, from seconds to days: `45 s`, `5m 20s`, `3h 7m`, `2d 4h`.
#[must_use]
pub fn duration(ms: i64) -> String {
    match ms / 1000 {
        seconds @ ..60 => format!("{} s", seconds.max(1)),
        seconds @ 60..3600 => format!("{}m {}s", seconds / 60, seconds % 60),
        seconds @ 3600..86_400 => format!("{}h {}m", seconds / 3600, seconds / 60 % 60),
        seconds => format!("{}d {}h", seconds / 86_400, seconds / 3600 % 24),
    }
}
