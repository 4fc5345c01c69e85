//! Tests sockets, and that busy tasks don't keep them waiting.

use std::cell::Cell;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::{poll_fn, poll_once, yield_now};
use hutong_testkit::ClosedPort;

use super::{backends, run, run_on};
use crate::os::executor::{let_io_in, sleep, spawn_blocking, spawn_local};
use crate::os::socket::{Listener, Stream};

#[test]
fn who_is_always_ready_keeps_nobody_from_the_kernel() {
    run(|| async {
        let stop = Rc::new(Cell::new(false));
        let until = stop.clone();
        let busy = spawn_local(async move {
            while !until.get() {
                yield_now().await;
            }
        });
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let peer = std::thread::spawn(move || {
            let (mut peer, _) = listener.accept().unwrap();
            peer.write_all(b"hello").unwrap();
        });
        let mut stream = Stream::connect(address, Duration::from_secs(10)).await.unwrap();
        let mut got = [0; 5];
        let read = poll_fn(|context| stream.poll_read(context, &mut got)).await.unwrap();
        assert_eq!(&got[..read], b"hello");
        sleep(Duration::from_millis(1)).await;
        stop.set(true);
        busy.await;
        peer.join().unwrap();
    });
}

#[test]
fn a_socket_that_nobody_waits_for_any_more_is_closed() {
    run(|| async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let mut stream = Stream::connect(address, Duration::from_secs(10)).await.unwrap();
        let (mut peer, _) = listener.accept().unwrap();
        let waits = spawn_local(async move {
            poll_fn(|context| stream.poll_read(context, &mut [0; 8])).await.unwrap();
        });
        let_io_in().await;
        waits.cancel().await;
        peer.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let read = spawn_blocking("peer", move || peer.read(&mut [0; 8])).await.unwrap();
        assert_eq!(read.unwrap(), 0);
    });
}

#[test]
fn a_socket_carries_more_than_it_takes_at_once() {
    const BYTES: usize = 32 << 20;
    run(|| async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let echo = std::thread::spawn(move || {
            let (mut peer, _) = listener.accept().unwrap();
            let mut all = vec![0; BYTES];
            peer.read_exact(&mut all).unwrap();
            peer.write_all(&all).unwrap();
        });
        let mut stream = Stream::connect(address, Duration::from_secs(10)).await.unwrap();
        let bytes: Vec<u8> = (0..BYTES).map(|at| (at / 7) as u8).collect();
        let mut sent = 0;
        while sent < BYTES {
            let pieces = [std::io::IoSlice::new(&bytes[sent..])];
            sent += poll_fn(|context| stream.poll_write(context, &pieces)).await.unwrap();
        }
        let mut back = vec![0; BYTES];
        let mut got = 0;
        while got < BYTES {
            got += poll_fn(|context| stream.poll_read(context, &mut back[got..])).await.unwrap();
        }
        assert!(back == bytes);
        echo.join().unwrap();
        assert_eq!(poll_fn(|context| stream.poll_read(context, &mut [0; 1])).await.unwrap(), 0);
    });
}

#[test]
fn to_connect_in_vain_ends_in_an_error() {
    run(|| async {
        let closed = ClosedPort::reserve();
        let refused =
            Stream::connect(closed.address(), Duration::from_secs(10)).await.err().unwrap();
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
        // A listener whose queue is full doesn't answer.
        let full = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        nix::sys::socket::listen(&full, nix::sys::socket::Backlog::new(0).unwrap()).unwrap();
        let address = full.local_addr().unwrap();
        let _first = TcpStream::connect(address).unwrap();
        let late = Stream::connect(address, Duration::from_millis(50)).await.err().unwrap();
        assert_eq!(late.kind(), std::io::ErrorKind::TimedOut);
    });
}

#[test]
fn an_accepted_socket_moves_to_another_executor_with_its_unread_bytes() {
    for io in backends() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let (socket, mut client) = run_on(io, move || async move {
            let mut listener = Listener::new(listener.into());
            assert!(poll_once(poll_fn(|context| listener.poll_accept(context))).await.is_none());
            let mut client = TcpStream::connect(address).unwrap();
            let mut stream = poll_fn(|context| listener.poll_accept(context)).await.unwrap();
            let_io_in().await;
            assert!(poll_once(poll_fn(|context| stream.poll_peek(context))).await.is_none());
            client.write_all(b"ab").unwrap();
            assert_eq!(poll_fn(|context| stream.poll_peek(context)).await.unwrap(), b'a');
            let mut first = [0];
            poll_fn(|context| stream.poll_read(context, &mut first)).await.unwrap();
            assert_eq!(&first, b"a");
            (stream.into_socket(), client)
        });
        run_on(io, move || async move {
            let mut stream = Stream::new(socket);
            let mut rest = [0; 8];
            let read = poll_fn(|context| stream.poll_read(context, &mut rest)).await.unwrap();
            assert_eq!(&rest[..read], b"b");
            assert!(stream.is_drained());
        });
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
    }
}

#[test]
fn hundreds_of_waiting_sockets_that_are_dropped_at_once_are_all_closed() {
    run(|| async {
        let mut streams = Vec::new();
        let mut peers = Vec::new();
        for _ in 0..300 {
            let (socket, peer) = UnixStream::pair().unwrap();
            socket.set_nonblocking(true).unwrap();
            peer.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
            let mut stream = Stream::new(socket.into());
            let read = poll_fn(|context| stream.poll_read(context, &mut [0]));
            assert!(poll_once(read).await.is_none());
            streams.push(stream);
            peers.push(peer);
        }
        let_io_in().await;
        drop(streams);
        let are_closed = move || peers.iter().all(|mut peer| peer.read(&mut [0]).unwrap() == 0);
        assert!(spawn_blocking("peers", are_closed).await.unwrap());
    });
}
