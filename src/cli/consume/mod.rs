//! The `hutong consume` command: prints the records of topics of any Kafka.
//!
//! A thread for each leader fetches and prints (`reader`). The main thread decides what is read
//! (`session`) and talks to the group. The main thread never writes records, so a slow pipe delays
//! neither heartbeats nor Ctrl-C. The threads share the state in `progress`. `topics` finds the
//! topics, and `printer` writes records in the form that `format` gives them, or as JSON. `pipe`
//! knows how many of them the reader of a pipe has read. `decode` turns fields with a schema into
//! JSON.
//!
//! `queue` consumes as a member of a share group instead.

mod decode;
mod format;
mod pipe;
mod printer;
mod progress;
mod queue;
mod reader;
mod session;
mod topics;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use ureq::http::HeaderValue;

use super::limits::WORKER_JOBS_MAX;
use super::registry::RegistryArgs;
use super::retry::RetryArgs;
use super::schema::names::EncodedParts;
use decode::{Decoding, Undecoded};
use format::Format;
use hutong_client::cluster::ConnectArgs;
use hutong_client::command_line::UsageError;
use hutong_client::command_line::signals::stop_on_signal;
use hutong_client::position::Position;
use hutong_client::records::retry::Interrupted;
use hutong_client::registry::Subjects;
use hutong_protocol::model::units::duration;
use hutong_protocol::security::secret::Secret;
use hutong_tls::secret_file::read_password;
use printer::RecordPrinter;
pub(super) use queue::guard;
use queue::post::url::{PASSWORD_VARIABLE, Url};

#[derive(Debug, Args)]
#[command(
    about = "Print the records of topics",
    long_about = "Print the records of topics, here or in any Kafka cluster.\n\n\
                  Each value becomes a line. The command waits for new records until Ctrl-C, \
                  unless --until-end, --until or --count ends it.\n\n\
                  Examples:\n\n  \
                  hutong consume orders --from beginning --until-end\n  \
                  hutong consume orders --from 15m --format '%d %k %v\\n'\n  \
                  hutong consume orders --partition 3 --from 1200 --count 1 --json\n  \
                  hutong consume orders --decode\n  \
                  hutong consume --regex 'shop[.].*' --format '%t %v\\n'\n  \
                  hutong consume orders --group billing\n  \
                  hutong consume jobs --queue workers --exec ./resize.sh\n  \
                  hutong consume jobs --queue workers --post http://localhost:8080/job --jobs 16"
)]
pub struct ConsumeArgs {
    /// The topics' names
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// The names are regular expressions, which must match whole names; later topics count, too
    #[arg(short, long, conflicts_with = "queue")]
    regex: bool,
    /// Where to begin in each partition: beginning, end, an offset, -N for N before the end, a time
    /// (2026-11-22T08:30Z, 2026-11-22, @SECONDS, @MILLISECONDS), or an age (30s, 15m, 2h, 7d)
    #[arg(long, value_name = "POSITION", default_value = "beginning", allow_hyphen_values = true)]
    from: Position,
    /// Stop where the partitions end now
    #[arg(short = 'e', long, conflicts_with = "until")]
    until_end: bool,
    /// Stop before this position, and at the latest where the partitions end now
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    until: Option<Position>,
    /// Stop after this many records
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Read only these partitions
    #[arg(short, long = "partition", value_name = "NUMBER,...", value_delimiter = ',',
          value_parser = clap::value_parser!(i32).range(0..))]
    partitions: Vec<i32>,
    /// Join this consumer group and commit what is printed; --from counts only for partitions in
    /// which the group has no offset
    #[arg(short, long, conflicts_with = "partitions",
          value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Join this share group, whose consumers each get other records, and acknowledge what is
    /// printed; --from counts only if the group has never read the topic, and --until-end stops
    /// when the group has finished all records
    #[arg(long, value_name = "GROUP", value_parser = NonEmptyStringValueParser::new())]
    #[arg(conflicts_with_all = ["group", "partitions", "until", "uncommitted"])]
    queue: Option<String>,
    /// Run this shell command for each record, whose value it gets on standard input, byte for
    /// byte. Exit code 0 accepts the record, 65 rejects it, and any other has it delivered again.
    /// HUTONG_TOPIC, HUTONG_PARTITION, HUTONG_OFFSET and HUTONG_DELIVERY say which record it is
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    #[arg(requires = "queue", group = "work")]
    exec: Option<String>,
    /// Send each record's value to this URL in a POST request, and the rest in headers that begin
    /// with Hutong-. Status 2xx accepts the record, and 400 and 422 reject it. It waits while the
    /// endpoint is down or answers 429, 502 or 503. Any other status has it delivered again
    #[arg(long, value_name = "URL", requires = "queue", group = "work")]
    #[arg(conflicts_with_all = ["format", "null"])]
    // clap doesn't parse the URL, since its error would quote the password.
    post: Option<String>,
    /// The file with the password of the user in the URL of --post, such as http://shop@HOST/job;
    /// without it, the password is HUTONG_POST_PASSWORD
    #[arg(long, value_name = "FILE", requires = "post", conflicts_with = "exec")]
    post_password_file: Option<PathBuf>,
    /// The Content-Type of the requests of --post, such as application/json [default:
    /// application/octet-stream, and application/json with --json or --decode]
    #[arg(long, value_name = "TYPE", requires = "post", conflicts_with = "exec")]
    #[arg(value_parser = content_type)]
    content_type: Option<HeaderValue>,
    /// How many commands of --exec or requests of --post run at a time
    #[arg(long, value_name = "N", default_value_t = 1, requires = "work")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=WORKER_JOBS_MAX))]
    jobs: u64,
    /// End a command or a request after this time, such as 30s or 10m, and have its record
    /// delivered again [default: never]
    #[arg(long, value_name = "TIME", requires = "work", value_parser = timeout)]
    job_timeout: Option<Duration>,
    /// End with an error when jobs have waited this long for an endpoint or a command with which
    /// none succeeds [default: 10m with --until-end, and else never]
    #[arg(long, value_name = "TIME", requires = "work", value_parser = timeout)]
    outage_timeout: Option<Duration>,
    /// Print each record as a line of JSON, which 'hutong produce --json' reads
    #[arg(long, conflicts_with_all = ["format", "null"])]
    json: bool,
    /// What to print: %v value, %k key (both also with {hex} or {base64}), %V and %K their sizes,
    /// %h headers, %h{NAME} one header, %t topic, %p partition, %o offset, %d time, %T time in
    /// milliseconds, %% and escapes such as \n. kcat's %s and %S are the same as %v and %V
    /// [default: %v\n, and %v with --exec]
    #[arg(short, long, value_name = "TEXT")]
    format: Option<Format>,
    /// What to print for a key or a value that is null [default: nothing]
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// Print values as JSON, decoded with the schemas that they name, and keys if they name one.
    /// =key or =value decodes only that part. A record that can't be decoded ends the command
    #[arg(long, value_name = "PART", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "both", hide_possible_values = true)]
    decode: Option<EncodedParts>,
    /// Print a key or a value that can't be decoded as it is, with a warning, and go on
    #[arg(long, requires = "decode")]
    keep_undecodable: bool,
    /// Also print the records of open and aborted transactions
    #[arg(long)]
    uncommitted: bool,
    #[command(flatten)]
    retry: RetryArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    registry: RegistryArgs,
}

fn content_type(text: &str) -> Result<HeaderValue, &'static str> {
    match HeaderValue::from_str(text) {
        Ok(header) if text.is_ascii() && text.contains('/') => Ok(header),
        _ => Err("write a type such as application/json"),
    }
}

fn timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration(text)?;
    if timeout.is_zero() {
        return Err("leave it out for no timeout".into());
    }
    Ok(timeout)
}

impl ConsumeArgs {
    /// Whether records go to a command or an endpoint, and not to standard output.
    fn runs_jobs(&self) -> bool {
        self.exec.is_some() || self.post.is_some()
    }

    /// The URL of `--post`, with the password that a file or a variable has for its user.
    fn endpoint(&self) -> Result<Option<Url>, String> {
        let Some(text) = &self.post else { return Ok(None) };
        let mut url: Url = text.parse().map_err(|cure| format!("--post can't be read: {cure}"))?;
        let variable = std::env::var_os(PASSWORD_VARIABLE).filter(|value| !value.is_empty());
        if let Some(file) = &self.post_password_file {
            url.set_password("--post-password-file", read_password(file)?)?;
        } else if let Some(value) = variable.filter(|_| !url.has_password()) {
            url.set_password(PASSWORD_VARIABLE, Secret::new(value.into_encoded_bytes()))?;
        }
        Ok(Some(url))
    }

    /// The position at which the consumer stops. `None` if it waits for new records.
    fn stop(&self) -> Option<Position> {
        self.until.or(self.until_end.then_some(Position::END))
    }
}

/// Prints records until the options or a signal end the command.
pub fn run(args: &ConsumeArgs) -> Result<()> {
    if args.queue.is_some() && args.topics.len() > 1 {
        bail!(UsageError("--queue reads one topic: start a consumer for each".into()));
    }
    // clap doesn't enforce that `--exec` and `--post` need `--queue` if an option that conflicts
    // with `--queue` is given, such as `--group`.
    if args.runs_jobs() && args.queue.is_none() {
        bail!(UsageError("--exec and --post need --queue GROUP".into()));
    }
    let endpoint = args.endpoint().map_err(UsageError)?;
    if args.decode.is_none() {
        args.registry.refuse_without("--decode")?;
    }
    let mut cluster = args.connect.connect()?;
    let stop = Arc::default();
    stop_on_signal(Arc::clone(&stop))?;
    let retry_timeout = args.retry.retry_timeout(stop);
    let decoding = args.decode.map(|parts| {
        let remote = args.registry.open(&args.connect, Some(&mut cluster))?;
        let of_topic = |topic: &String| Ok((topic.clone(), Subjects::of(&mut cluster, topic)?));
        let subjects = args.topics.iter().map(of_topic).collect::<Result<_>>()?;
        let keeps = args.keep_undecodable;
        anyhow::Ok(Decoding::new(remote, subjects, parts, keeps, retry_timeout.clone()))
    });
    let decoding = decoding.transpose()?.map(Arc::new);
    let printer = RecordPrinter::new(args, decoding.clone())?;
    let outcome = match &args.queue {
        Some(group) => queue::run(args, group, endpoint.as_ref(), printer, cluster, retry_timeout),
        None => session::run(args, printer, cluster, retry_timeout),
    };
    decoding.inspect(|decoding| decoding.tell_total());
    match outcome {
        Err(error) if error.is::<Interrupted>() => Ok(()),
        Err(error) if error.is::<Undecoded>() => Err(error),
        outcome => {
            outcome.with_context(|| format!("can't consume topic {}", args.topics.join(", ")))
        }
    }
}
