"""Manages transmissions and suppressions with SparkPost's Python client.

Usage: sparkpost_app.py LISTENER CA_FILE REST_URL KEY OTHER_KEY GLOBAL_KEY SEND_KEY

KEY and SEND_KEY belong to a tenant with the domain acme.example, and OTHER_KEY to
another tenant. GLOBAL_KEY has no tenant, and SEND_KEY has only the scope send.
"""

import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import Any

from sparkpost import SparkPost
from sparkpost.exceptions import SparkPostAPIException

LISTENER, CA_FILE, REST_URL, *KEYS = sys.argv[1:]
START = datetime.now(UTC).replace(microsecond=0) + timedelta(days=1)


def connect(key: str) -> Any:
    client = SparkPost(key, base_uri=LISTENER)
    for resource in client.transmissions, client.suppression_list:
        assert resource.uri.startswith("https://127.0.0.1:"), resource.uri
        resource.transport.sess.trust_env = False
        resource.transport.sess.verify = CA_FILE
    return client


OWN, OTHER, GLOBAL, SENDER = map(connect, KEYS)


def status(call: Callable[[Any], object], argument: object) -> int:
    try:
        call(argument)
    except SparkPostAPIException as error:
        assert error.response.json()["errors"][0]["description"]
        return int(error.status)
    return 200


def items(client: Any, path: str) -> Any:
    headers = {"Authorization": f"Bearer {client.api_key}"}
    session = client.transmissions.transport.sess
    return session.get(REST_URL + path, headers=headers).json()["items"]


def schedule(client: Any) -> Any:
    return client.transmissions.send(
        recipients=[
            {"address": f"{name}@x.example", "substitution_data": {"name": name}}
            for name in "abc"
        ],
        from_email="news@acme.example",
        subject="For {{name}}",
        text="hello",
        campaign="spring",
        start_time=START.isoformat(),
    )["id"]


def wait_for(api: Any, sent: str, field: str, value: object) -> None:
    deadline = time.monotonic() + 30
    while (shown := api.get(sent))[field] != value:
        assert time.monotonic() < deadline, shown
        time.sleep(0.5)


def transmissions() -> None:
    kept = schedule(OWN)
    for client in OWN, GLOBAL:
        api, sent = client.transmissions, schedule(client)
        for stranger, refusal in (OTHER, 404), (SENDER, 403):
            assert status(stranger.transmissions.delete, sent) == refusal
            assert status(stranger.transmissions.get, sent) == refusal
        shown = api.get(sent)
        assert (shown["state"], shown["num_rcpts"]) == ("submitted", 3), shown
        assert datetime.fromisoformat(shown["options"]["start_time"]) == START
        assert api.delete(sent)
        wait_for(api, sent, "state", "Canceled")
        assert status(api.delete, sent) == 409
    [listed] = items(OWN, "/mail/scheduled")
    assert (listed["transmission_id"], listed["queued_recipients"]) == (kept, 3)
    [job] = items(OWN, "/jobs")
    assert (job["id"], job["recipients"]) == ("spring", 3), job
    assert items(OTHER, "/jobs") == items(OTHER, "/mail/scheduled") == []


def suppressions() -> None:
    api, ann, bob = OWN.suppression_list, "ann+1@x.example", "bob@x.example"
    kinds = ["transactional", "non_transactional"]
    api.create({"email": ann, "non_transactional": True, "description": "first"})
    api.update({"email": ann, "type": kinds[1], "description": "second"})
    api.create([{"recipient": bob, "type": kind} for kind in kinds])
    [entry] = api.get(ann)
    assert (entry["type"], entry["description"]) == (kinds[1], "second"), entry
    assert [it["recipient"] for it in api.list(types=kinds[:1], limit=1)] == [bob]
    assert len(api.list(types=kinds, to_date=START.replace(tzinfo=None))) == 2
    assert api.list(from_date=START) == OTHER.suppression_list.list() == []
    assert status(api.create, [{"email": "nobody", "type": kinds[0]}]) == 400
    for stranger, refusal in (OTHER, 404), (GLOBAL, 404), (SENDER, 403):
        assert status(stranger.suppression_list.delete, ann) == refusal
    assert api.delete(ann)
    assert status(api.get, ann) == 404


def cancel_after_a_suppressed_recipient() -> None:
    api, gone = OWN.transmissions, "gone@x.example"
    OWN.suppression_list.create({"email": gone, "type": "non_transactional"})
    sent = api.send(
        recipients=[gone, "stays@x.example"],
        from_email="news@acme.example",
        subject="News",
        text="hello",
        start_time=START.isoformat(),
    )["id"]
    wait_for(api, sent, "num_queued", 1)
    assert api.delete(sent)
    wait_for(api, sent, "state", "Canceled")


def use_each_route(key: str, transmission: str) -> list[int]:
    client, address = connect(key), "cy@x.example"
    api, entry = client.suppression_list, {"email": address, "type": "transactional"}
    return [
        status(api.create, [{**entry, "type": "non_transactional"}]),
        status(api.update, entry),
        status(api.get, address),
        status(lambda limit: api.list(limit=limit), 1),
        status(api.delete, address),
        status(client.transmissions.get, transmission),
        status(client.transmissions.delete, transmission),
    ]


def flood() -> None:
    """One tenant repeats all routes, beside another one and the operator."""
    sent = [(KEYS[0], schedule(OWN)), (KEYS[2], schedule(GLOBAL))]
    with ThreadPoolExecutor(4) as pool:
        rounds = [pool.submit(use_each_route, KEYS[1], sent[0][1]) for _ in range(12)]
        for key, transmission in sent:
            assert set(use_each_route(key, transmission)) == {200}
    assert {code for it in rounds for code in it.result()} == {200, 404}
    repeated = (status(OTHER.transmissions.get, sent[0][1]) for _ in range(121))
    assert 503 in repeated, "the route has no quota"


transmissions()
suppressions()
cancel_after_a_suppressed_recipient()
flood()
