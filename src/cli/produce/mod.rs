//! The `hutong produce` command: writes lines, JSON or files to a topic of any Kafka.
//!
//! One thread reads the input into a bounded queue. The main thread sends whatever the queue holds.
//! So a typed line leaves at once, and batches grow by themselves when the input is quick.
//!
//! - `input`, `split`, `utf16`: turn files into records
//! - `encode`: encodes their JSON with schemas
//! - `seconds`: warns of timestamps that look like seconds
//! - `for_queues`: the headers of `--delay` and `--priority`
//! - `queue`: hands the records from one thread to the other
//! - `receipts`: prints their offsets

mod encode;
mod for_queues;
mod input;
mod queue;
mod receipts;
mod seconds;
mod split;
mod utf16;

use std::io::IsTerminal;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};

use super::escapes::Separator;
use super::input_file::is_stdin;
use super::output::plural;
use super::retry::RetryArgs;
use super::{complain, nearest};
use encode::EncodeArgs;
use hutong_client::cluster::ConnectArgs;
use hutong_client::produce::{SendOptions, Sender};
use hutong_client::records::leaders::Leaders;
use hutong_protocol::kafka::record_batch::NewHeader;
use hutong_protocol::model::units::duration;
use queue::InputQueue;
use receipts::ReceiptPrinter;

#[derive(Debug, Args)]
#[command(
    about = "Write lines, JSON or files to a topic",
    long_about = "Write lines, JSON or files to a topic, here or in any Kafka cluster.\n\n\
                  Each line becomes a record. A missing topic is made if the cluster allows that. \
                  The exit code is 0 once the cluster has acknowledged all records.\n\n\
                  Examples:\n\n  \
                  printf 'one\\ntwo\\n' | hutong produce orders\n  \
                  echo 'ann:paid' | hutong produce orders --key-separator : --header via=shop\n  \
                  echo remind | hutong produce jobs --delay 10m --priority 2\n  \
                  echo '{\"id\": 7}' | hutong produce orders --encode\n  \
                  hutong produce pictures --whole a.png b.png\n  \
                  hutong consume orders --until-end --json | hutong produce copy --json"
)]
pub struct ProduceArgs {
    /// The topic's name
    topic: String,
    /// The files to read; - is standard input
    #[arg(value_name = "FILE", default_value = "-")]
    files: Vec<PathBuf>,
    /// The key of all records
    #[arg(short, long, conflicts_with_all = ["key_separator", "json"])]
    key: Option<String>,
    /// Each line is a key, this text, and a value; escapes such as \t are understood
    #[arg(short = 'K', long, value_name = "TEXT", conflicts_with = "json")]
    key_separator: Option<Separator>,
    /// A header for all records; may be given several times
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = header)]
    headers: Vec<NewHeader>,
    /// Let share groups get each record only after this time, such as 30s, 10m or 2h
    #[arg(long, value_name = "TIME", value_parser = duration)]
    delay: Option<Duration>,
    /// Let share groups get the records before those with a lower number; the topic's
    /// hutong.priorities must allow it
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(0..=3))]
    priority: Option<u8>,
    /// Send empty values as null, which deletes their keys from a compacted topic
    #[arg(short = 'Z', long, conflicts_with = "json")]
    tombstones: bool,
    /// Send empty lines as well
    #[arg(long, conflicts_with_all = ["key_separator", "json"])]
    keep_empty: bool,
    /// Each JSON object describes a record, as 'hutong consume --json' or 'kcat -J' prints it
    #[arg(long, group = "form")]
    json: bool,
    /// Each file is one record, byte for byte
    #[arg(long, group = "form")]
    whole: bool,
    /// Records end at this text, such as \0, and all other bytes are sent as they are
    #[arg(short = 'D', long, value_name = "TEXT", group = "form")]
    delimiter: Option<Separator>,
    /// Write to this partition [default: by the key, as Kafka's Java client does]
    #[arg(short, long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Write each record to the partition that its JSON names
    #[arg(long, requires = "json",
          conflicts_with_all = ["partition", "whole", "delimiter", "key", "key_separator"])]
    keep_partitions: bool,
    /// How to compress batches
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none")]
    compression: Codec,
    /// Print line number, partition and offset of each record when it is acknowledged
    #[arg(long)]
    print_offsets: bool,
    #[command(flatten)]
    encode: EncodeArgs,
    #[command(flatten)]
    retry: RetryArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// The codecs with their numbers in a batch.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Codec {
    None = 0,
    Gzip = 1,
    Snappy = 2,
    Lz4 = 3,
    Zstd = 4,
}

fn header(text: &str) -> Result<NewHeader, &'static str> {
    let (name, value) = text.split_once('=').ok_or("it is not of the form NAME=VALUE")?;
    Ok((name.into(), Some(value.into())))
}

/// Sends the whole input. An error says how many records were written before it.
pub fn run(args: ProduceArgs) -> Result<()> {
    let args = Arc::new(args);
    input::check_files(&args)?;
    let topic = &args.topic;
    let failed = || format!("can't write to topic {topic}");
    let options =
        SendOptions { topic, needed_partition: args.partition, codec: args.compression as u8 };
    let retry_timeout = args.retry.retry_timeout(Arc::default());
    let printer = ReceiptPrinter { args: &args, print_offsets: args.print_offsets };
    let mut cluster = args.connect.connect()?;
    let encoding = args.encode.prepare(topic, &args.connect, &mut cluster)?;
    for_queues::check_priority(&args, &mut cluster).with_context(failed)?;
    let is_new = matches!(Leaders::find(&mut cluster, topic, false), Ok(None));
    let question = is_new.then(|| nearest::topic(&mut cluster, std::slice::from_ref(topic)));
    if let Some(question) = question.filter(|question| !question.is_empty()) {
        complain(&format!("topic {topic} doesn't exist yet{question}"));
    }
    let mut sender =
        Sender::new(&mut cluster, options, retry_timeout, printer).with_context(failed)?;
    for_queues::check_delay(&args, sender.cluster).with_context(failed)?;
    if std::io::stdin().is_terminal() && args.files.iter().any(|file| is_stdin(file)) {
        complain(&format!("type the records for topic {topic}; Ctrl-D ends"));
    }
    let queue = Arc::new(InputQueue::default());
    let filled = Arc::clone(&queue);
    let options = Arc::clone(&args);
    std::thread::Builder::new()
        .spawn(move || filled.end(input::read(&options, &encoding, |entry| filled.push(entry))))
        .context("can't start a thread")?;
    let mut has_warned = false;
    let mut send_all = || -> Result<()> {
        while let Some(entries) = queue.take()? {
            has_warned = has_warned || seconds::warn_of_seconds(&args, &entries);
            sender.send(entries).with_context(failed)?;
        }
        Ok(())
    };
    let sent = send_all();
    let written = plural(sender.acknowledged(), "record");
    sent.with_context(|| format!("stopped with {written} acknowledged"))?;
    if std::io::stderr().is_terminal() {
        complain(&format!("{written} written to topic {topic}"));
    }
    Ok(())
}
