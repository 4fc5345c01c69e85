//! The lane where they meet. Both are in one process with a thread for each, or each has a process
//! of his own.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;
use std::{io, thread};

use thiserror::Error;

use hutong_node::os::executor::start_executor;
use hutong_node::os::socket::Stream;

use crate::cpu::{self, ThreadCpu};
use crate::dialogue::{Side, Spoken, Who, Wrong};
use crate::executor::{Executor, Socket};
#[cfg(feature = "glommio")]
use crate::glommio;
use crate::hello::Plan;
use crate::li::Li;
use crate::line::{self, Effort, SILENCE, TalkError};
use crate::zhang::Zhang;

/// The settings for one of the two.
#[derive(Clone, Copy, Debug)]
pub struct Manner {
    /// The executor to run on.
    pub executor: Executor,
    /// The CPU to run on. `None` means any.
    pub cpu: Option<usize>,
    /// Whether he keeps a transcript of every sentence.
    pub transcript: bool,
    /// How long he waits for a word from the other one.
    pub silence: Duration,
}

impl Default for Manner {
    fn default() -> Manner {
        Manner { executor: Executor::default(), cpu: None, transcript: false, silence: SILENCE }
    }
}

/// What one of them reports at the end.
#[derive(Clone, Debug)]
pub struct Account {
    /// The one who reports.
    pub who: Who,
    /// The plan, which was carried out completely.
    pub plan: Plan,
    /// How long the talk took by his clock. The crate's documentation says what that covers.
    pub elapsed: Duration,
    /// Where he ran.
    pub place: ThreadCpu,
    /// How much work the connection was.
    pub effort: Effort,
    /// Every sentence, if he kept a transcript.
    pub transcript: Vec<Spoken>,
}

/// Why they didn't meet as planned.
#[derive(Debug, Error)]
pub enum MeetError {
    /// Li can't listen at this address.
    #[error("can't wait at {0}: {1}. Choose another port, or 0 to let the system choose one.")]
    Wait(SocketAddr, io::Error),
    /// Zhang can't connect to this address.
    #[error("can't reach {0}: {1}. Is there a hutong-meet --wait?")]
    Visit(SocketAddr, io::Error),
    /// The talk ended too early.
    #[error(transparent)]
    Talk(#[from] TalkError),
    /// Li refused to meet Zhang.
    #[error("turned the visitor away: {0}")]
    TurnedAway(String),
    /// A system call failed.
    #[error("{0}: {1}")]
    System(&'static str, io::Error),
    /// The executor didn't start.
    #[error("can't start the executor: {0:#}")]
    Executor(anyhow::Error),
}

impl MeetError {
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self, MeetError::Talk(TalkError::Wrong { wrong: Wrong::Gone, .. }))
    }
}

/// Runs both in this process over loopback, each on a thread of his own.
pub fn both(plan: Plan, zhang: Manner, li: Manner) -> Result<[Account; 2], MeetError> {
    let [zhangs, lis] = connect()?;
    thread::scope(|scope| {
        let zhang = scope.spawn(move || be_zhang(zhangs, plan, zhang));
        let li = scope.spawn(move || be_li(lis, Some(plan.meets), li));
        let zhang = zhang.join().expect("a thread that panics ends the process");
        let li = li.join().expect("a thread that panics ends the process");
        match (zhang, li) {
            (Ok(zhang), Ok(li)) => Ok([zhang, li]),
            // Whoever finds an error closes the connection, so the other one only sees that it is
            // gone. The error itself says more.
            (Err(gone), Err(error)) if gone.is_gone() => Err(error),
            (Err(error), _) | (_, Err(error)) => Err(error),
        }
    })
}

/// Both ends of a connection over loopback.
pub(crate) fn connect() -> Result<[TcpStream; 2], MeetError> {
    let (listener, address) = listen(SocketAddr::from(([127, 0, 0, 1], 0)))?;
    let failed = |error| MeetError::Visit(address, error);
    let zhangs = TcpStream::connect(address).map_err(failed)?;
    loop {
        let (lis, from) = listener.accept().map_err(failed)?;
        // Another program may have connected to the port first.
        if from == zhangs.local_addr().map_err(failed)? {
            return Ok([zhangs, lis]);
        }
    }
}

/// Listens at an address for Li. Returns the actual address, too.
pub fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr), MeetError> {
    let failed = |error| MeetError::Wait(address, error);
    let listener = TcpListener::bind(address).map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address))
}

/// Runs Li. He waits for a visitor and meets him `meets` times, or as often as the visitor wants.
pub fn wait(
    listener: &TcpListener,
    meets: Option<u64>,
    manner: Manner,
) -> Result<Account, MeetError> {
    let accepted = listener.accept();
    let (stream, _) = accepted.map_err(|error| MeetError::System("can't take a visitor", error))?;
    be_li(stream, meets, manner)
}

fn be_li(stream: TcpStream, meets: Option<u64>, manner: Manner) -> Result<Account, MeetError> {
    let Ended { side: li, effort, place } = run(stream, Li::new(meets, manner.transcript), manner)?;
    if let Some(why) = li.refused {
        return Err(MeetError::TurnedAway(why));
    }
    let plan = li.plan.expect("who has met has agreed to");
    let transcript = li.transcript.0.unwrap_or_default();
    Ok(Account { who: Who::Li, plan, elapsed: li.elapsed, place, effort, transcript })
}

/// Runs Zhang. He connects to Li and meets him as planned.
pub fn visit(address: SocketAddr, plan: Plan, manner: Manner) -> Result<Account, MeetError> {
    let stream = TcpStream::connect_timeout(&address, manner.silence)
        .map_err(|error| MeetError::Visit(address, error))?;
    be_zhang(stream, plan, manner)
}

fn be_zhang(stream: TcpStream, plan: Plan, manner: Manner) -> Result<Account, MeetError> {
    let Ended { side, effort, place } = run(stream, Zhang::new(plan, manner.transcript), manner)?;
    let transcript = side.transcript.0.unwrap_or_default();
    Ok(Account { who: Who::Zhang, plan, elapsed: side.elapsed, place, effort, transcript })
}

/// One of the two after the talk.
pub(crate) struct Ended<S> {
    pub side: S,
    effort: Effort,
    place: ThreadCpu,
}

/// Runs one of the two on a new executor, until he is done.
pub(crate) fn run<S: Side>(
    stream: TcpStream,
    side: S,
    manner: Manner,
) -> Result<Ended<S>, MeetError> {
    // The executor's threads inherit the CPU.
    cpu::pin(manner.cpu).map_err(|error| MeetError::System("can't pin to the CPU", error))?;
    let ended = match manner.executor {
        Executor::Hutong => {
            start_executor("old-man", None, move || task::<Stream, S>(stream, side, manner))
                .map(|thread| thread.join().expect("a thread that panics ends the process"))
        }
        #[cfg(feature = "glommio")]
        Executor::Glommio => {
            glommio::run(manner.cpu, task::<glommio::TcpStream, S>(stream, side, manner))
        }
    };
    ended.map_err(MeetError::Executor)?
}

async fn task<T: Socket, S: Side>(
    stream: TcpStream,
    mut side: S,
    manner: Manner,
) -> Result<Ended<S>, MeetError> {
    let effort = line::talk::<T>(stream, &mut side, manner.silence).await?;
    let place = cpu::place(manner.cpu)
        .map_err(|error| MeetError::System("can't ask for the CPU", error))?;
    Ok(Ended { side, effort, place })
}
