//! Starts Apache Kafka for `tests/bin/shared-kafka`, prints its address, and stops it when standard input ends.

use std::{env, io};

use millrace_tests::Kafka;

fn main() -> io::Result<()> {
    let kafka =
        if env::args().any(|argument| argument == "4.1") { Kafka::start_4_1() } else { Kafka::start() };
    let kafka = kafka.ok_or_else(|| io::Error::other("these tests need Kafka; run make setup"))?;
    println!("{}", kafka.address);

    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(())
}
