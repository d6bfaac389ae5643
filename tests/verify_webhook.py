"""Verifies a recorded request with the library of the Standard Webhooks specification.

verify_webhook.py SECRET POST

POST is a line of the file that webhook.py writes. Prints `valid`, or why the request is not.
"""

import json
import sys

from standardwebhooks import Webhook, WebhookVerificationError


def verify(secret: str, line: str) -> str:
    post = json.loads(line)
    try:
        Webhook(secret).verify(post["content"], post["headers"], json_parse=False)
    except WebhookVerificationError as error:
        return str(error)
    return "valid"


if __name__ == "__main__":
    print(verify(sys.argv[1], sys.argv[2]))
