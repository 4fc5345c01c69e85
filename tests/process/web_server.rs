//! Stands in for an identity provider or a schema registry.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

/// An HTTP server on the loopback interface.
pub struct WebServer {
    pub address: SocketAddr,
}

impl WebServer {
    /// `answer` gets the lines of a request's head, and returns a body or the status of a refusal.
    pub fn start(answer: impl Fn(&[String]) -> Result<String, u16> + Send + 'static) -> WebServer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
                if head.is_empty() {
                    return;
                }
                let _ = match answer(&head) {
                    Ok(body) => write!(stream, "HTTP/1.1 200 OK\r\n\r\n{body}"),
                    Err(status) => write!(stream, "HTTP/1.1 {status} No\r\n\r\n"),
                };
            }
        });
        WebServer { address }
    }
}

impl Drop for WebServer {
    fn drop(&mut self) {
        // A connection without a request ends the thread.
        let _ = TcpStream::connect(self.address);
    }
}
