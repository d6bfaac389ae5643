"""The hook of a content filter, made of Python's own HTTP server and mail parser.

hook.py SECRET

Verifies each request's signature, and answers with the JSON in the message's X-Answer field. An
answer that has headers gets one more, which repeats the request without the message. Prints its
port.
"""

import base64
import email
import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

from standardwebhooks import Webhook


class Hook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        content = self.rfile.read(int(self.headers["Content-Length"]))
        request = Webhook(sys.argv[1]).verify(content, dict(self.headers))
        message = email.message_from_bytes(base64.b64decode(request.pop("message")))
        answer = json.loads(message["X-Answer"])
        if "headers" in answer:
            answer["headers"].append({"op": "add", "name": "X-Seen", "value": json.dumps(request)})
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode() + b" " * int(message.get("X-Padding", 0)))

    def log_message(self, *_: object) -> None:
        pass


server = HTTPServer(("127.0.0.1", 0), Hook)
print(server.server_port, flush=True)
server.serve_forever()
