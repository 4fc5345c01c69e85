//! The stream of threads that may block, on a socket whose other side is slow.

use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::socket::{setsockopt, sockopt};

use super::super::client::ClientStream;
use super::*;

/// A stream after its handshake, and the other side with its socket. Both sockets take few bytes.
fn connected() -> (ClientStream, Other, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    setsockopt(&listener, sockopt::SndBuf, &4096).unwrap();
    let mut socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    setsockopt(&socket, sockopt::RcvBuf, &4096).unwrap();
    let configs = Configs::of(both_versions()[0]);
    let mut other = configs.other_client();
    let handshake = configs.own_server(false);
    let own = thread::spawn(move || ClientStream::accept(listener.accept()?.0, handshake));
    other.0.complete_io(&mut socket).unwrap();
    (own.join().unwrap().unwrap(), other, socket)
}

#[test]
fn a_record_that_comes_byte_by_byte_does_not_put_off_a_deadline() {
    let (mut stream, mut other, mut socket) = connected();
    let wire = other.send(&[7; 1000]);
    let sender = thread::spawn(move || {
        wire.chunks(1).try_for_each(|byte| {
            thread::sleep(Duration::from_millis(5));
            socket.write_all(byte)
        })
    });
    let deadline = Instant::now() + Duration::from_millis(100);
    let error = stream.read_until(&mut [0; 4], deadline).unwrap_err();
    assert!(matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock), "{error}");
    drop(stream);
    let _ = sender.join().unwrap();
}

#[test]
fn a_request_whose_last_records_stay_behind_is_an_error() {
    let (mut stream, _other, _socket) = connected();
    stream.socket().set_write_timeout(Some(Duration::from_millis(10))).unwrap();
    assert_eq!(stream.send(&pattern(256 << 10)).unwrap_err().kind(), ErrorKind::WouldBlock);
}
