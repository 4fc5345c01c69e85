"""A TCP relay between clients and one node. It can hold bytes back and break connections, but never changes or reorders any."""

import contextlib
import socket
import threading


def split(address: str) -> tuple[str, int]:
    host, port = address.split(":")
    return host, int(port)


def shut(*ends: socket.socket) -> None:
    for end in ends:
        with contextlib.suppress(OSError):
            end.shutdown(socket.SHUT_RDWR)


class Relay:
    def __init__(self, address: str, target: str) -> None:
        self.address = address
        # New connections lead here.
        self.target = target
        # Requests and answers pass while their event is set.
        self.requests = threading.Event()
        self.answers = threading.Event()
        self.ends: set[socket.socket] = set()
        self.listener = socket.create_server(split(address))
        self.release()
        threading.Thread(target=self.accept, daemon=True).start()

    def release(self) -> None:
        self.requests.set()
        self.answers.set()

    def break_connections(self) -> None:
        """Loses all that is held back. New connections work."""
        shut(*self.ends.copy())
        self.release()

    def accept(self) -> None:
        while True:
            client, _ = self.listener.accept()
            threading.Thread(target=self.serve, args=(client,), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with client, contextlib.suppress(OSError), socket.create_connection(split(self.target)) as node:
            for end in (client, node):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.ends.update((client, node))
            requests = threading.Thread(target=self.copy, args=(client, node, self.requests), daemon=True)
            requests.start()
            self.copy(node, client, self.answers)
            shut(client, node)
            requests.join()
            self.ends.difference_update((client, node))

    @staticmethod
    def copy(source: socket.socket, sink: socket.socket, passes: threading.Event) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                passes.wait()
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_WR)
