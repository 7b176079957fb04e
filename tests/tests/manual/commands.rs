//! Generates the page of commands from their help texts.

use std::process::Command;

use millrace_tests::manual::check_page;
use millrace_tests::paths;

use crate::TEST;

/// Adds a section for a command such as `["topics"]`, and one for each of its subcommands.
fn add_sections(command: &[&str], page: &mut String) {
    // `apply --help` would run the operator. The environment could change the width of the text.
    let output = Command::new(paths::millrace()).arg("help").args(command).env_clear().output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    let help = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<&str> = help.trim_end().lines().map(str::trim_end).collect();
    let level = if command.len() < 2 { "##" } else { "###" };
    let title = format!("millrace {}", command.join(" "));
    page.push_str(&format!("\n{level} {}\n\n```text\n{}\n```\n", title.trim_end(), lines.join("\n")));

    let list = lines.iter().skip_while(|line| **line != "Commands:").skip(1);
    for line in list.take_while(|line| !line.is_empty()) {
        // A line that continues a description is indented further, and so gives an empty name.
        let name = line.strip_prefix("  ").unwrap().split(' ').next().unwrap();
        if !["", "help"].contains(&name) {
            let mut subcommand = command.to_vec();
            subcommand.push(name);
            add_sections(&subcommand, page);
        }
    }
}

#[test]
fn the_page_of_commands_is_current() {
    let mut page = "# Commands

These are the texts that `millrace help COMMAND` prints. `millrace options` lists the options that all commands share, and \
[Kafka's tools](../commands.md#kafkas-tools) have Kafka's options.
"
    .to_owned();
    add_sections(&[], &mut page);
    check_page("broker/docs/reference/commands.md", TEST, &page);
}
