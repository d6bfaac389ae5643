"""The servers that Postfix and Convoy talk to: a relay, a name server and a password checker."""

import base64
import email
import socketserver
import ssl
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from email.message import Message

PASSWORD = "a-long-enough-secret"


def wait(what: str, is_done: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not is_done():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.05)


def serve(stack: ExitStack, server: socketserver.BaseServer) -> None:
    threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
    stack.enter_context(server)
    stack.callback(server.shutdown)


@dataclass
class Delivery:
    sender: str
    message: Message
    client: str
    helo: str
    login: list[str]
    is_encrypted: bool
    at: float


class Relay(socketserver.ThreadingTCPServer):
    """Accepts all mail, but defers the recipient `later`. Offers STARTTLS if it has `tls`."""

    daemon_threads = True

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        super().__init__(("127.0.0.1", 0), RelaySession)
        self.route = f"[127.0.0.1]:{self.server_address[1]}"
        self.tls = tls
        self.greeting = "220 relay.example"
        self.delay_s = 0.0
        self.deliveries: dict[str, Delivery] = {}
        self.deferrals = 0
        self.ended_sessions = 0
        self.transfers: set[RelaySession] = set()
        self.most_transfers = 0

    def delivery(self, recipient: str) -> Delivery:
        wait(f"mail to {recipient}", lambda: recipient in self.deliveries)
        return self.deliveries[recipient]


class RelaySession(socketserver.StreamRequestHandler):
    server: Relay

    def handle(self) -> None:
        self.helo = self.sender = ""
        self.login: list[str] = []
        self.recipients: list[str] = []
        self.is_encrypted = False
        with suppress(OSError):
            self.reply(self.server.greeting)
            while line := self.rfile.readline().decode().strip():
                self.command(line)
        self.server.ended_sessions += 1

    def reply(self, text: str) -> None:
        self.request.sendall(f"{text}\r\n".encode())

    def command(self, line: str) -> None:
        verb, *words = line.split()
        address = line.partition("<")[2].partition(">")[0]
        reply = "250 ok"
        if verb == "STARTTLS" and self.server.tls:
            self.reply("220 go ahead")
            self.request = self.server.tls.wrap_socket(self.request, server_side=True)
            self.rfile, self.is_encrypted = self.request.makefile("rb"), True
            return
        if verb == "EHLO":
            offer = "STARTTLS" if self.server.tls and not self.is_encrypted else "AUTH PLAIN"
            self.helo, reply = words[0], f"250-relay.example\r\n250 {offer}"
        elif verb == "AUTH":
            self.login, reply = base64.b64decode(words[1]).decode().split("\0")[1:], "235 ok"
        elif verb == "MAIL":
            self.sender, self.recipients = address, []
        elif verb == "RCPT" and address.startswith("later@"):
            self.server.deferrals += 1
            reply = "450 4.2.0 mailbox busy"
        elif verb == "RCPT":
            self.recipients.append(address)
        elif verb == "DATA":
            self.receive()
        elif verb == "QUIT":
            reply = "221 bye"
        self.reply(reply)

    def receive(self) -> None:
        relay, text = self.server, b""
        relay.transfers.add(self)
        relay.most_transfers = max(relay.most_transfers, len(relay.transfers))
        self.reply("354 go ahead")
        while (line := self.rfile.readline()) not in (b".\r\n", b""):
            text += line
        time.sleep(relay.delay_s)
        relay.transfers.remove(self)
        for recipient in self.recipients:
            relay.deliveries[recipient] = Delivery(
                self.sender, email.message_from_bytes(text), self.client_address[0], self.helo,
                self.login, self.is_encrypted, time.monotonic(),
            )


class NoSuchName(socketserver.DatagramRequestHandler):
    """Answers every DNS query with NXDOMAIN."""

    def handle(self) -> None:
        query = self.rfile.read()
        self.wfile.write(query[:2] + b"\x85\x83" + query[4:])


class DovecotAuth(socketserver.StreamRequestHandler):
    """Checks the password of the user `ann` for Postfix, in Dovecot's protocol."""

    def handle(self) -> None:
        self.wfile.write(b"VERSION\t1\t0\nMECH\tPLAIN\tplaintext\nSPID\t1\nCUID\t1\nDONE\n")
        for line in self.rfile:
            if line.startswith(b"AUTH"):
                given = base64.b64decode(line.partition(b"resp=")[2]).decode()
                verdict = b"OK" if given == f"\0ann\0{PASSWORD}" else b"FAIL"
                self.wfile.write(b"%s\t%s\tuser=ann\n" % (verdict, line.split(b"\t")[1]))
