//! Warnings about records that retention has deleted, or will soon delete, before a group has read them.

use millrace_client::{Admin, GroupTopic, ListGroupsOptions};

use crate::commands::units;

/// The warnings about one group.
pub(super) fn loss_warnings(group: &str, topics: &[GroupTopic]) -> Vec<String> {
    let mut warnings = Vec::new();
    for topic in topics {
        if topic.has_recent_loss(units::now_ms()) {
            warnings.push(format!(
                "group {group} has lost {} of {}: deleted before the group committed them, last at {}",
                units::plural(topic.lost_records, "record"),
                topic.name,
                units::local_time(topic.lost_timestamp_ms),
            ));
        }
        if !topic.at_risk.is_empty() {
            warnings.push(format!(
                "retention will soon delete records that group {group} has not read in {} of {}; raise the topic's \
                 retention, let the group catch up, or delete its offsets if it no longer reads this topic",
                units::plural(topic.at_risk.len() as i64, "partition"),
                topic.name,
            ));
        }
    }
    warnings
}

/// The warnings about all groups that the user may describe and whose coordinator answers.
pub(crate) async fn all_loss_warnings(admin: &Admin) -> Vec<String> {
    let Ok(listings) = admin.list_groups(ListGroupsOptions::default()).await else { return Vec::new() };
    let names =
        listings.groups.into_iter().filter(|group| !group.is_share()).map(|group| group.group).collect();
    let groups = admin.list_group_topics(names).await.unwrap_or_default().into_iter();
    groups
        .flat_map(|(group, topics)| loss_warnings(&group, &topics.ok().flatten().unwrap_or_default()))
        .collect()
}
