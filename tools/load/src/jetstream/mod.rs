//! The `hutong-load jetstream` command: publishes messages to a stream of NATS JetStream, at the
//! pace and with the clock of `produce`, so that the two can be compared.

mod client;
mod wire;

use std::io::{Read, Write};
use std::sync::Arc;

use anyhow::{Context, bail};
use clap::Args;

use crate::args::{PlaceArgs, ReportArgs, UsageError, at_least_one, rate};
use crate::leaders::Leaders;
use crate::pace::{Pace, Spacing};
use crate::report::{Description, Summary};
use crate::routes::Share;
use crate::run::{RunEnvironment, Setup, run};
use crate::topic::ANSWER_TIMEOUT;
use crate::worker::Slot;
use client::{Publisher, Publishing};
use hutong_client::connection::{Endpoint, dial};
use wire::Told;

/// The largest message that a server takes as it comes.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// How many more random bytes there are than a message has.
const NOISE_BYTES: usize = 1 << 20;
/// The inbox for the answer to the one request that isn't part of the load.
const INBOX: &str = "_INBOX.hutong-load";

#[derive(Args, Clone, Debug)]
#[command(
    about = "Publish to a stream of NATS JetStream, and measure its acknowledgements",
    long_about = "Publish to a stream of NATS JetStream, and measure its acknowledgements.\n\n\
                  Its options mean what they mean for 'produce', and one message takes the place \
                  of a request with one record. The stream is made if it isn't there: on disk, \
                  with one replica and without limits."
)]
pub struct JetstreamArgs {
    #[command(flatten)]
    place: PlaceArgs,

    #[command(flatten)]
    pub report: ReportArgs,

    /// The stream, and the subject that it stores
    #[arg(long, value_name = "NAME", default_value = "load")]
    topic: String,

    /// TCP connections, each a client of its own
    #[arg(long, value_name = "N", default_value = "1", value_parser = at_least_one)]
    connections: usize,

    /// Open loop: send this many messages a second over all connections together, whatever the
    /// server does
    #[arg(long, value_name = "N", value_parser = rate)]
    rate: Option<f64>,

    /// How an open loop spreads its messages
    #[arg(long, value_enum, default_value_t = Spacing::Poisson)]
    spacing: Spacing,

    /// Closed loop: messages that each connection keeps unacknowledged
    #[arg(long, value_name = "N", value_parser = at_least_one, conflicts_with = "rate")]
    in_flight: Option<usize>,

    /// Bytes of each message
    #[arg(long, value_name = "BYTES", default_value = "100")]
    record_bytes: usize,

    /// Equal seeds give equal payloads and schedules
    #[arg(long, default_value = "1")]
    seed: u64,
}

/// Runs the workload and returns the results.
///
/// # Errors
/// A message, if it couldn't begin.
pub fn jetstream(args: &JetstreamArgs) -> anyhow::Result<Summary> {
    if args.record_bytes > MESSAGE_BYTES_MAX {
        let why = format!("--record-bytes: a message has at most {MESSAGE_BYTES_MAX} bytes");
        return Err(UsageError(why).into());
    }
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if args.topic.is_empty() || !args.topic.chars().all(is_word) {
        let why = "--topic: a stream's name has letters, digits, - and _ here".to_owned();
        return Err(UsageError(why).into());
    }
    let mut place = RunEnvironment::prepare(&args.place, &args.report.output)?;
    let servers = &args.place.bootstrap.brokers;
    let [server] = &servers[..] else {
        return Err(UsageError("--bootstrap: jetstream takes one server".into()).into());
    };
    create_stream(server, &args.topic)?;
    let pace = Pace::new(args.rate, args.in_flight, args.spacing, args.seed);
    let mut random = fastrand::Rng::with_seed(args.seed);
    let noise = (0..args.record_bytes + NOISE_BYTES).map(|_| random.u8(..)).collect();
    let subject = args.topic.clone();
    let publishing = Arc::new(Publishing { subject, record_bytes: args.record_bytes, noise });
    let leaders = Leaders::fixed(&args.topic, server);
    let publishers = (0..args.connections).map(|client| {
        Slot::new(Publisher::new(client, publishing.clone()), &leaders, Share::All { client }, pace)
    });
    let plain = Description::new("jetstream", &args.place, &leaders, args.connections);
    let description = Description {
        settings: serde_json::json!({
            "record_bytes": args.record_bytes,
            "in_flight": args.in_flight,
            "seed": args.seed,
        }),
        says: format!(", 1 message of {} bytes a request", args.record_bytes),
        ..plain.paced(pace, "messages")
    };
    run(&mut place, Setup::new(&args.report, description), publishers.collect())
}

/// Creates the stream, unless there is one that is equal.
fn create_stream(server: &Endpoint, name: &str) -> anyhow::Result<()> {
    let mut stream = dial(server, ANSWER_TIMEOUT)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    let config = serde_json::json!({ "name": name, "subjects": [name], "storage": "file" });
    let mut request = Vec::new();
    let mut heard = Vec::new();
    wire::put_greeting(&mut request, INBOX);
    let subject = format!("$JS.API.STREAM.CREATE.{name}");
    wire::put_message(&mut request, &subject, INBOX, 0, config.to_string().as_bytes());
    stream.write_all(&request).with_context(|| format!("can't write to {server}"))?;
    let mut piece = [0; 4096];
    loop {
        while let Some((told, bytes)) = wire::next(&heard).with_context(|| server.to_string())? {
            match told {
                Told::Error(why) => bail!("{server} refuses: {why}"),
                Told::Message { payload, .. } => {
                    let answer: serde_json::Value = serde_json::from_slice(payload)
                        .with_context(|| format!("{server} says nonsense"))?;
                    return match answer["error"]["description"].as_str() {
                        Some(why) => bail!("{server} doesn't make stream {name}: {why}"),
                        None => Ok(()),
                    };
                }
                Told::Ping | Told::Other => {}
            }
            heard.drain(..bytes);
        }
        let why = || format!("{server} doesn't answer: is it a NATS server with JetStream?");
        match stream.read(&mut piece).with_context(why)? {
            0 => bail!("{server} has closed the connection"),
            count => heard.extend_from_slice(&piece[..count]),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::net::{TcpListener, TcpStream};
    use std::thread;

    use clap::Parser;

    use super::*;
    use crate::commands::{Cli, Command};

    /// Acknowledges every message of a client. Each tenth is refused.
    fn serve(stream: TcpStream) -> std::io::Result<()> {
        let mut out = stream.try_clone()?;
        let mut input = BufReader::new(stream);
        out.write_all(b"INFO {\"jetstream\":true}\r\nPING\r\n")?;
        let mut line = String::new();
        let mut stored = 0;
        while input.read_line(&mut line)? > 0 {
            let words: Vec<&str> = line.split_whitespace().collect();
            if let ["PUB", _, reply, bytes] = words[..] {
                let mut payload = vec![0; bytes.parse::<usize>().unwrap() + 2];
                input.read_exact(&mut payload)?;
                stored += 1;
                let answer = match stored % 10 {
                    0 => r#"{"error":{"code":503,"description":"no"}}"#.to_owned(),
                    _ => format!(r#"{{"stream":"load","seq":{stored}}}"#),
                };
                write!(out, "MSG {reply} 1 {}\r\n{answer}\r\n", answer.len())?;
            }
            line.clear();
        }
        Ok(())
    }

    #[test]
    fn acknowledged_messages_are_counted_and_timed() {
        let server = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let at = server.local_addr().unwrap().to_string();
        thread::spawn(move || {
            for stream in server.incoming().flatten() {
                thread::spawn(move || serve(stream));
            }
        });
        let words = ["hutong-load", "jetstream", "--bootstrap", &at, "--in-flight", "4"];
        let times = ["--warmup", "0s", "--duration", "200ms", "--connections", "2"];
        let cli = Cli::try_parse_from(words.into_iter().chain(times)).unwrap();
        let Command::Jetstream(args) = cli.command else { panic!("another command") };
        let summary = jetstream(&args).unwrap();
        assert!(summary.failures.is_empty(), "{:?}", summary.failures);
        let produced = summary.produced.unwrap();
        let latency = &summary.latency["produce"];
        assert!(produced.requests > 10 && latency.count >= produced.requests);
        assert_eq!(produced.bytes, produced.requests * 100);
        assert!(summary.errors["refused"] * 10 > produced.requests / 2);
        assert!(!summary.errors.contains_key("connection broken"), "{:?}", summary.errors);
    }
}
