"""Generates MIME trees that SMTP cannot carry, and checks their adapted forms with Python's parser.

    mime_trees.py write DIRECTORY COUNT    writes N.eml
    mime_trees.py check DIRECTORY COUNT    compares N.8bit and N.7bit with the tree of seed N
"""

import base64
import binascii
import email
import email.policy
import random
import sys
import urllib.parse
from pathlib import Path

CRLF = b"\r\n"
TYPES = ["text/plain", "text/html", "text/csv", "text/calendar", "text/rfc822-headers",
         "application/json", "application/pkcs7-mime", "image/svg+xml"]
CHARSETS = ["utf-8", "utf-8", "shift_jis", "iso-2022-jp", "euc-kr", "iso-8859-1"]
WORDS = ["x", "Ab3_", "some words ", "a,b;", "<td>c</td>", "ご注文", "Köln ", "=", "=41", "-", "\t",
         ".", "From ", "-- ", "--b", "\r\n"]
NAMES = ["x", "ご注文", "a b", "Köln;"]


class Tree:
    """A message, the same with a faulty header, and the pieces of it that must not change."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.opaque, self.boundaries = [], 0
        self.message = self.mail(0)
        if not self.message.endswith(CRLF):
            self.message += CRLF
        rest = self.message.removeprefix(b"From:")
        self.faulty = self.pick([
            b"From:", b"From:", b"\xef\xbb\xbfFrom:", b"From :", b" From:",
            b"From a@b.example Mon Jan  5 10:00:00 2026\r\nFrom:",
        ]) + rest

    def pick(self, choices):
        return self.random.choice(choices)

    def subject(self):
        text = self.pick(NAMES) * self.pick([400, 1100])
        encoded = "=?utf-8?B?" + base64.b64encode(text.encode()).decode() + "?="
        # A field with 8-bit bytes that fit into a line is not converted.
        raw = text.replace(" ", "") * 3
        return self.pick(["short", "word " * 300 + "end", raw, encoded, f"Re: {raw} end",
                          f"=?utf-8?q?a?= {raw} =?utf-8?q?b?="])

    def file_name(self):
        name = self.pick(NAMES) * 1100
        return self.pick([
            "filename=a.txt",
            'filename="' + self.pick(["x", "a b", 'a\\";']) * 1100 + '"',
            "filename*=utf-8''" + urllib.parse.quote(name[:1100]),
            'filename="=?utf-8?B?' + base64.b64encode(name[:1100].encode()).decode() + '?="',
        ])

    def mail(self, depth):
        start = f"From: a@b.example\r\nSubject: {self.subject()}\r\n".encode()
        if self.random.random() < 0.1:
            return start + CRLF + self.text("utf-8")
        return start + b"MIME-Version: 1.0\r\n" + self.entity(depth)

    def entity(self, depth):
        kinds = ["mixed", "mixed", "alternative", "digest", "signed", "encrypted", "message"]
        kind = self.pick((kinds if depth < 3 else []) + ["leaf"] * (2 + 4 * depth))
        if kind == "leaf":
            return self.leaf()
        if kind == "message":
            return b"Content-Type: message/rfc822\r\n\r\n" + self.mail(depth + 1)
        return self.multipart(kind, depth)

    def multipart(self, subtype, depth):
        self.boundaries += 1
        boundary = self.pick(["b", "=_", "--=_Part "]) + str(self.boundaries) + "."
        line, nested = b"--" + boundary.encode(), len(self.opaque)
        preamble, epilogue = (self.pick([b"", b"", "Köln ".encode() * 300 + CRLF]) for _ in "pe")
        body = preamble
        for _ in range(self.pick([1, 2, 3])):
            part = CRLF + self.mail(depth + 1) if subtype == "digest" else self.entity(depth + 1)
            body += line + self.pick([b"", b" \t"]) + CRLF + part + CRLF
        body += line + b"--" + CRLF + epilogue
        if subtype in ("signed", "encrypted"):
            self.opaque[nested:] = [body]
        label = self.pick(["", "Content-Transfer-Encoding: 8bit\r\n"])
        header = f'Content-Type: multipart/{subtype};\r\n boundary="{boundary}"\r\n{label}\r\n'
        return header.encode() + body

    def text(self, charset):
        runs = [self.pick(WORDS) * self.pick([1, 1, 2, 73, 333, 998, 999, 1200])
                for _ in range(self.pick([0, 1, 2, 4]))]
        return "".join(runs).encode(charset, "replace")

    def leaf(self):
        charset = self.pick(CHARSETS)
        header = f"Content-Type: {self.pick(TYPES)}; charset={charset}\r\n"
        if self.random.random() < 0.2:
            header += f"Content-Disposition: attachment; {self.file_name()}\r\n"
        body = self.text(charset)
        encoding = self.pick(["", "7bit", "8bit", "binary", "base64", "quoted-printable", "QP"])
        if encoding == "base64":
            body = base64.b64encode(body)
        elif encoding == "quoted-printable":
            body = CRLF.join(map(binascii.b2a_qp, body.split(CRLF))).replace(b"=\n", b"")
        elif encoding == "QP":
            # Some programs declare the encoding without applying it.
            encoding, body = "Quoted-Printable", body.replace(b"\t\r\n", b"\t.\r\n") + b"."
        if encoding:
            header += f"Content-Transfer-Encoding: {encoding}\r\n"
        return header.encode() + CRLF + body


def field(part, name):
    values = [value for key, value in part.raw_items() if key.lower() == name]
    return email.policy.default.header_fetch_parse(name, values[0]) if values else None


def view(message):
    """What a reader sees: the type, subject, file name and decoded content of each part."""
    seen = []
    for part in email.message_from_bytes(message).walk():
        subject, disposition = field(part, "subject"), field(part, "content-disposition")
        seen.append((part.get_content_type(), subject and str(subject),
                     disposition and disposition.params["filename"], part.get_payload(decode=True)))
    return seen


def faults(tree, expected, adapted, is_7bit):
    if view(adapted) != expected:
        yield "the content differs"
    for piece in sorted(tree.opaque, key=len, reverse=True):
        if piece not in adapted:
            yield "a signed or encrypted part was altered"
        adapted = adapted.replace(piece, b"")
    if max(map(len, adapted.split(CRLF))) > 998:
        yield "a long line remains"
    if is_7bit and not adapted.isascii():
        yield "8-bit bytes remain"


def main(command, directory, count):
    wrong, changed, opaque = [], 0, 0
    for seed in range(int(count)):
        tree = Tree(seed)
        if command == "write":
            Path(directory, f"{seed}.eml").write_bytes(tree.faulty)
            continue
        expected = view(tree.message)
        opaque += bool(tree.opaque)
        for form in ("8bit", "7bit"):
            adapted = Path(directory, f"{seed}.{form}").read_bytes()
            changed += b"=\r\n" in adapted
            found = faults(tree, expected, adapted, form == "7bit")
            wrong += [f"seed {seed}, {form}: {fault}" for fault in found]
    if command == "check" and not (changed and opaque):
        wrong.append("the trees are too simple")
    sys.exit("\n".join(wrong) or None)


if __name__ == "__main__":
    main(*sys.argv[1:])
