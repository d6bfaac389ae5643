"""One Postfix or Convoy on loopback. By default it relays the mail of 127.0.0.1 to `relay`."""

import os
import re
import shutil
import smtplib
import socket
import socketserver
import ssl
import subprocess
from contextlib import ExitStack
from pathlib import Path
from string import Template

from peers import DovecotAuth, NoSuchName, Relay, serve, wait

MAIN_CF = """
compatibility_level = 3.6
queue_directory = $here/queue
data_directory = $here/queue/data
maillog_file = /dev/stdout
myhostname = mx.example.com
inet_interfaces = 127.0.0.1
inet_protocols = ipv4
mydestination =
alias_maps =
smtpd_peername_lookup = no
smtp_dns_support_level = disabled
in_flow_delay = 0
queue_run_delay = 1s
mynetworks = 127.0.0.1
relayhost = $relay
"""
MASTER_CF = """
$port    inet n - n - - smtpd
cleanup  unix n - n - 0 cleanup
qmgr     unix n - n 1 1 qmgr
tlsmgr   unix - - n - 1 tlsmgr
rewrite  unix - - n - - trivial-rewrite
bounce   unix - - n - 0 bounce
defer    unix - - n - 0 bounce
flush    unix n - n - 0 flush
smtp     unix - - n - - smtp
relay    unix - - n - - smtp
retry    unix - - n - - error
proxymap unix - - n - - proxymap
anvil    unix - - n - 1 anvil
scache   unix - - n - 1 scache
postlog  unix-dgram n - n - 1 postlogd
"""
QUEUES = "active bounce corrupt data defer deferred flush hold incoming pid private public trace"


class Site:
    def __init__(self, stack: ExitStack, here: Path, initial: Path, port: int) -> None:
        """`initial` is the directory that `mtad init` has written."""
        self.stack, self.here, self.initial, self.port = stack, here, initial, port
        self.certificate, key = initial / "tls-certificate.pem", initial / "tls-key.pem"
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(initial / "relay.pem")
        self.relay, self.other = Relay(tls), Relay(tls)
        serve(stack, self.relay)
        serve(stack, self.other)
        self.values = {
            "here": here, "port": port, "relay": self.relay.route, "other": self.other.route,
            "certificate": self.certificate, "key": key, "dkim_key": initial / "dkim.pem",
            "relay_ca": initial / "relay.pem",
        }

    def write(self, name: str, text: str) -> Path:
        path = self.here / name
        path.write_text(Template(text).safe_substitute(self.values) + "\n")
        # Postfix waits until a new main.cf is a few seconds old.
        os.utime(path, (1, 1))
        return path

    def spawn(self, *command: str | Path) -> None:
        with open(self.here / "log", "ab") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
        self.stack.callback(process.wait)
        self.stack.callback(process.terminate)

    def start_postfix(self, settings: str) -> None:
        self.write("main.cf", MAIN_CF + settings)
        self.write("master.cf", MASTER_CF)
        for name in QUEUES.split():
            (self.here / "queue" / name).mkdir(parents=True)
            shutil.chown(self.here / "queue" / name, "postfix")
        passwords = socketserver.ThreadingUnixStreamServer(str(self.here / "auth"), DovecotAuth)
        serve(self.stack, passwords)
        shutil.chown(self.here / "auth", "postfix")
        daemons = subprocess.check_output(["postconf", "-dh", "daemon_directory"], text=True)
        # The master exits before its children, which have the port too.
        self.stack.callback(wait, "Postfix to stop", lambda: not self.is_listening())
        self.spawn(Path(daemons.strip(), "master"), "-c", self.here, "-d", "-e", "300")
        wait("Postfix", self.is_listening)

    def start_convoy(self, mtad: str, settings: str) -> None:
        names = socketserver.UDPServer(("127.0.0.1", 0), NoSuchName)
        serve(self.stack, names)
        shutil.copytree(self.initial, self.here, dirs_exist_ok=True)
        text = (self.initial / "config").read_text().replace(str(self.initial), str(self.here))
        own = r"\w+-listener|cluster-address|http-mgmt-port|log-file|host-name"
        text = re.sub(rf"(?m)^({own}) .*", "", text)
        text += f"name-server 127.0.0.1:{names.server_address[1]}\n{settings}"
        self.spawn(mtad, "--config", self.write("config", text))
        wait("Convoy", self.is_listening)

    def start_opendkim(self) -> None:
        settings = (
            "Mode s\nBackground no\nSyslog no\nUMask 000\nSocket local:$here/milter\n"
            "Domain example.net\nSelector one\nKeyFile $dkim_key\nRequireSafeKeys no"
        )
        self.spawn("opendkim", "-x", self.write("opendkim.conf", settings))
        wait("OpenDKIM", (self.here / "milter").exists)

    def is_listening(self, address: str = "127.0.0.1") -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((address, self.port)) == 0

    def connect(self, client: str = "127.0.0.1") -> smtplib.SMTP:
        return smtplib.SMTP("127.0.0.1", self.port, "client.example", 60, (client, 0))

    def send(
        self, to: str, sender: str = "app@example.com", header: str = "", lines: int = 1,
        client: str = "127.0.0.1",
    ) -> int:
        """Submits a message with lines of 100 bytes, and returns the code of the deciding reply."""
        text = f"{header or 'From: ' + sender}\nTo: {to}\n\n" + ("x" * 98 + "\n") * lines
        with self.connect(client) as session:
            try:
                session.sendmail(sender, to, text)
            except smtplib.SMTPRecipientsRefused as refusal:
                return refusal.recipients[to][0]
            except smtplib.SMTPResponseException as refusal:
                return refusal.smtp_code
        return 250
