"""For each row of the guide's table: settings for both servers, and what both must then do."""

import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass

from peers import PASSWORD, wait
from site_under_test import Site

Check = Callable[[Site], None]
ANN, BOB = "ann@example.org", "bob@other.example"
UNTRUSTED = "127.0.0.2"


@dataclass
class Case:
    postfix: str
    convoy: str
    check: Check


CASES: dict[str, Case] = {}


def row(name: str, postfix: str = "", convoy: str = "") -> Callable[[Check], Check]:
    """Declares the case of the row that begins with `name`. `; ` separates lines."""

    def declare(check: Check) -> Check:
        CASES[name] = Case(postfix.replace("; ", "\n"), convoy.replace("; ", "\n"), check)
        return check

    return declare


def source(lines: str) -> str:
    return f"<source 0/0>; {lines}; </source>; "


def domain(lines: str, name: str = "*") -> str:
    return f"<domain {name}>; {lines}; </domain>; "


@row("myhostname")
def greets_with_its_name(site: Site) -> None:
    site.send(ANN)
    assert site.relay.delivery(ANN).helo == "mx.example.com"


@row("inet_interfaces")
def listens_on_one_address(site: Site) -> None:
    assert site.send(ANN) == 250 and not site.is_listening("127.0.0.2")


@row("mynetworks")
def relays_for_its_networks_only(site: Site) -> None:
    assert site.send(ANN) == 250 and site.send(BOB, client=UNTRUSTED) > 400
    site.relay.delivery(ANN)


@row("relay_domains", "relay_domains = example.org",
     "relay-domain example.org; " + source("require-auth no"))
def relays_to_its_domains_only(site: Site) -> None:
    assert site.send(ANN, client=UNTRUSTED) == 250 and site.send(BOB, client=UNTRUSTED) > 400
    site.relay.delivery(ANN)


SERVER_TLS = (
    "smtpd_tls_security_level = may; smtpd_tls_cert_file = $certificate; smtpd_tls_key_file = $key"
)


@row("smtpd_sasl_auth_enable",
     "smtpd_sasl_auth_enable = yes; smtpd_sasl_type = dovecot; smtpd_sasl_path = $here/auth; "
     + SERVER_TLS,
     f"<smtp-user ann>; password {PASSWORD}; </smtp-user>; " + source("require-auth yes"))
def relays_after_a_login(site: Site) -> None:
    assert site.send(BOB, client=UNTRUSTED) > 400
    with site.connect(UNTRUSTED) as session:
        session.starttls()
        session.login("ann", PASSWORD)
        session.sendmail("app@example.com", ANN, "Subject: x\n\nx\n")
    site.relay.delivery(ANN)


@row("smtpd_tls_cert_file", SERVER_TLS,
     "smtp-server-tls-certificate $certificate; smtp-server-tls-key $key")
def presents_the_certificate(site: Site) -> None:
    with site.connect() as session:
        session.starttls()
        assert isinstance(session.sock, ssl.SSLSocket)
        expected = ssl.PEM_cert_to_DER_cert(site.certificate.read_text())
        assert session.sock.getpeercert(binary_form=True) == expected


@row("message_size_limit", "message_size_limit = 20000", source("max-message-size 20000"))
def rejects_large_messages(site: Site) -> None:
    assert (site.send(ANN, lines=180), site.send(BOB, lines=220)) == (250, 552)


@row("smtpd_milters", "smtpd_milters = unix:$here/milter",
     "<content-filter f>; milter unix:$here/milter; </content-filter>; "
     + source("content-filters f"))
@row("OpenDKIM", "smtpd_milters = unix:$here/milter",
     "domain-key one,example.net,$dkim_key; " + domain("dkim-sign yes"))
def signs_for_one_domain(site: Site) -> None:
    site.send(ANN, "app@example.net")
    site.send(BOB, "app@unsigned.example")
    assert "d=example.net" in site.relay.delivery(ANN).message["DKIM-Signature"]
    assert "DKIM-Signature" not in site.relay.delivery(BOB).message


@row("always_bcc", f"always_bcc = {BOB}", source(f"bcc {BOB}"))
def sends_a_copy(site: Site) -> None:
    site.send(ANN)
    assert [site.relay.delivery(to).message["To"] for to in (ANN, BOB)] == [ANN, ANN]


ALIAS = f"alias {ANN} {BOB}; "
REWRITING = (
    "<rewrite-list r>; mail-from *@old.example *@example.com; from-domain old.example example.com; "
    "</rewrite-list>; " + source("rewrite-list r")
)


@row("virtual_alias_maps", f"virtual_alias_maps = inline:{{{ANN}={BOB}}}", ALIAS)
@row("recipient_canonical_maps", f"recipient_canonical_maps = inline:{{{ANN}={BOB}}}", ALIAS)
def replaces_the_recipient(site: Site) -> None:
    site.send(ANN)
    site.relay.delivery(BOB)
    assert ANN not in site.relay.deliveries


@row("sender_canonical_maps", "sender_canonical_maps = inline:{@old.example=@example.com}",
     REWRITING)
def replaces_the_sender(site: Site) -> None:
    site.send("cy@example.org", "app@old.example")
    delivery = site.relay.delivery("cy@example.org")
    assert delivery.sender == delivery.message["From"] == "app@example.com"


@row("canonical_maps", f"canonical_maps = inline:{{@old.example=@example.com, {ANN}={BOB}}}",
     ALIAS + REWRITING)
def replaces_both(site: Site) -> None:
    replaces_the_recipient(site)
    replaces_the_sender(site)


@row("myorigin", "myorigin = example.com", "origin-domain example.com")
def completes_bare_names(site: Site) -> None:
    site.send("ops", "root", f"From: root (Cron Daemon)\nCc: Web <www-data>, {ANN}")
    delivery = site.relay.delivery("ops@example.com")
    assert delivery.sender == "root@example.com"
    assert delivery.message["From"] == "root@example.com (Cron Daemon)"
    assert delivery.message["To"] == "ops@example.com"
    assert delivery.message["Cc"] == f"Web <www-data@example.com>, {ANN}"


@row("header_checks", "header_checks = regexp:{{/^X-Mailer:/ IGNORE}}",
     source("remove-header X-Mailer"))
def removes_a_header(site: Site) -> None:
    site.send(ANN, header="From: app@example.com\nX-Mailer: a\nX-Other: b")
    message = site.relay.delivery(ANN).message
    assert "X-Mailer" not in message and "X-Other" in message


@row("relayhost", "smtp_destination_concurrency_limit = 2")
@row("smtp_destination_concurrency_limit", "smtp_destination_concurrency_limit = 2")
def limits_the_connections_of_all_domains(site: Site) -> None:
    site.relay.delay_s = 0.5
    recipients = [f"ann@d{number}.example" for number in range(6)]
    for to in recipients:
        site.send(to)
    for to in recipients:
        site.relay.delivery(to)
    assert site.relay.most_transfers <= 2, site.relay.most_transfers


@row("transport_maps", "transport_maps = inline:{other.example=smtp:$other}",
     domain("queue-to {other}", "other.example") + domain("smtp-hosts $other", "{other}"))
def routes_by_recipient(site: Site) -> None:
    for to, relay in (ANN, site.relay), (BOB, site.other):
        site.send(to)
        relay.delivery(to)


CLIENT_SASL = (
    "smtp_sasl_auth_enable = yes; smtp_sasl_security_options =; smtp_tls_security_level = may; "
    "smtp_sasl_password_maps = inline:{$relay=all:secret, shop@example.com=shop:shop-secret}; "
)
LOGIN = domain("auth-username all; auth-password secret; smtp-tls-ca-file $relay_ca", "{relay}")


@row("smtp_sasl_password_maps", CLIENT_SASL, LOGIN)
def logs_in(site: Site) -> None:
    site.send(ANN)
    assert site.relay.delivery(ANN).login == ["all", "secret"]


@row("smtp_sender_dependent_authentication",
     CLIENT_SASL + "smtp_sender_dependent_authentication = yes; "
     "sender_dependent_relayhost_maps = inline:{shop@example.com=$other}",
     LOGIN + "<virtual-mta shop>; " + domain("smtp-hosts $other", "{relay}") + "</virtual-mta>")
def logs_in_by_sender(site: Site) -> None:
    site.send(BOB, "shop@example.com")
    assert site.other.delivery(BOB).login == ["shop", "shop-secret"]
    logs_in(site)


@row("smtp_bind_address", "smtp_bind_address = 127.0.0.7; smtp_helo_name = out.example.com",
     "smtp-source-host 127.0.0.7 out.example.com")
def uses_the_source_address(site: Site) -> None:
    site.send(ANN)
    delivery = site.relay.delivery(ANN)
    assert (delivery.client, delivery.helo) == ("127.0.0.7", "out.example.com")


ROUTES = CASES["transport_maps"]


def send_with_and_without_tls(site: Site) -> None:
    site.other.tls = None
    assert site.send(ANN) == site.send(BOB) == 250
    assert site.relay.delivery(ANN).is_encrypted


@row("smtp_tls_security_level = may", "smtp_tls_security_level = may; " + ROUTES.postfix,
     domain("use-starttls yes") + ROUTES.convoy)
def falls_back_to_plaintext(site: Site) -> None:
    send_with_and_without_tls(site)
    assert not site.other.delivery(BOB).is_encrypted


@row("smtp_tls_security_level = encrypt", "smtp_tls_security_level = encrypt; " + ROUTES.postfix,
     domain("require-starttls yes") + ROUTES.convoy)
def sends_nothing_in_plaintext(site: Site) -> None:
    send_with_and_without_tls(site)
    wait("the attempt", lambda: site.other.ended_sessions)
    assert not site.other.deliveries


# These hosts have no TLSA records. dane_postfix.rs compares the servers where there are some.
row("smtp_tls_security_level = dane", "smtp_tls_security_level = dane; " + ROUTES.postfix,
    domain("use-dane yes") + ROUTES.convoy)(falls_back_to_plaintext)


@row("smtp_destination_rate_delay", "smtp_destination_rate_delay = 1s",
     domain("max-msg-rate 60/m"))
def spaces_deliveries(site: Site) -> None:
    start, recipients = time.monotonic(), [f"ann@d{number}.example" for number in range(4)]
    for to in recipients:
        site.send(to)
    assert max(site.relay.delivery(to).at for to in recipients) - start > 1.9


BACKOFF = "minimal_backoff_time = 1s; maximal_backoff_time = 2s; "
RETRIES = domain("retry-after 1s,2s; retry-recipients-after 1s")


@row("minimal_backoff_time", BACKOFF, RETRIES)
def retries_a_host_and_a_recipient(site: Site) -> None:
    usual, site.relay.greeting = site.relay.greeting, "421 4.3.2 shutting down"
    site.send("later@example.org")
    wait("the first attempt", lambda: site.relay.ended_sessions)
    site.relay.greeting = usual
    wait("two more attempts", lambda: site.relay.deferrals >= 2)


@row("maximal_queue_lifetime", BACKOFF + "maximal_queue_lifetime = 3s",
     RETRIES + domain("bounce-after 3s") + domain("queue-to {other}", "example.com")
     + domain("smtp-hosts $relay; bounce-after 1h", "{other}"))
def returns_expired_mail(site: Site) -> None:
    start = time.monotonic()
    site.send("later@example.org")
    report = site.relay.delivery("app@example.com")
    assert report.sender == "" and report.at - start > 1.9
