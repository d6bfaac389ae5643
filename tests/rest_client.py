"""Administers a node through a client that is generated from its OpenAPI description.

Usage: rest_client.py URL TOKEN

TOKEN has the scope admin. The generated package `convoy_client` is on PYTHONPATH. The node has one
deferred message, for ann@a.example and in the job `spring`.
"""

import sys
from datetime import UTC, datetime

from convoy_client import AuthenticatedClient, models
from convoy_client.api.api_keys import create_api_key, delete_api_key, revoke_api_key
from convoy_client.api.dkim_keys import create_dkim_key, get_dkim_key
from convoy_client.api.history import get_report_csv
from convoy_client.api.queues import get_status, list_jobs, list_queues, pause_queues
from convoy_client.api.recipients import (
    delete_recipients,
    get_message,
    hold_recipients,
    list_recipients,
)
from convoy_client.api.suppressions import (
    add_suppressions,
    check_suppression,
    list_suppressions,
)
from convoy_client.api.tenants import (
    create_tenant,
    delete_tenant,
    get_tenant,
    list_tenants,
    update_tenant,
)
from convoy_client.api.users import create_user, revoke_user

URL, TOKEN = sys.argv[1:]
ADMIN = AuthenticatedClient(URL, TOKEN)


def call(status, operation, *path, client=ADMIN, **arguments):
    """Returns the parsed body of a response, which must have this status."""
    response = operation.sync_detailed(*path, client=client, **arguments)
    assert response.status_code == status, (operation.__name__, response)
    return response.parsed


def tenants():
    for name in ["acme", "beta", "gamma"]:
        call(201, create_tenant, body=models.NewTenant(name=name))
    refusal = call(409, create_tenant, body=models.NewTenant(name="acme"))
    assert refusal.error.code == "already_exists", refusal

    first = call(200, list_tenants, page_size=2)
    last = call(200, list_tenants, page_size=2, page_token=first.next_page_token)
    assert [tenant.name for tenant in first.items + last.items] == [
        "acme",
        "beta",
        "gamma",
    ]
    assert last.next_page_token is None
    call(400, list_tenants, page_token="beta")

    old = call(200, get_tenant, "acme")
    old.settings.max_message_rates = [models.Rate(count=5, per=models.Period.HOUR)]
    update, tag = models.TenantUpdate(settings=old.settings), f'"{old.version}"'
    new = call(200, update_tenant, "acme", body=update, if_match=tag)
    assert new.version > old.version and new.settings == old.settings, new
    call(412, update_tenant, "acme", body=update, if_match=tag)
    call(204, delete_tenant, "gamma")
    call(404, get_tenant, "gamma")


def credentials_and_keys():
    user = call(
        201, create_user, body=models.NewUser(name="ann@acme.example", tenant="acme")
    )
    assert user.password
    assert call(200, revoke_user, user.name).revoked
    new = models.NewDkimKey(
        domain="acme.example", tenant="acme", algorithm=models.DkimAlgorithm.ED25519
    )
    key = call(201, create_dkim_key, body=new)
    assert call(200, get_dkim_key, key.domain, key.selector).state == "pending"


def suppressions():
    new = models.NewApiKey(
        name="acme-lists", tenant="acme", scopes=[models.Scope.SUPPRESS]
    )
    acme = AuthenticatedClient(URL, call(201, create_api_key, body=new).token)
    end = datetime(2100, 1, 1, tzinfo=UTC)
    entries = [
        models.NewSuppression(address=a, expires_at=end)
        for a in ["b@b.example", "wrong"]
    ]
    added = call(
        200, add_suppressions, client=acme, body=models.NewSuppressions(entries=entries)
    )
    assert added.changed == 1 and [entry.position for entry in added.skipped] == [1], (
        added
    )
    [entry] = call(200, list_suppressions, tenant="acme").items
    assert (entry.address, entry.source, entry.expires_at) == (
        "b@b.example",
        "api",
        end,
    ), entry
    assert not call(200, check_suppression, "b@b.example", tenant="beta").suppressed

    refusals = [
        call(403, list_suppressions, client=acme, tenant=t) for t in ["beta", "absent"]
    ]
    assert refusals[0] == refusals[1], refusals
    call(403, get_tenant, "acme", client=acme)
    call(200, revoke_api_key, "acme-lists")
    call(401, list_suppressions, client=acme)
    call(204, delete_api_key, "acme-lists")


def queue():
    assert call(200, get_status).smtp_queues.recipients == 1
    assert call(
        200, pause_queues, body=models.QueuePattern(pattern="a.example/*")
    ).changed
    [paused] = call(200, list_queues, paused=True).items
    assert paused.name == "a.example/{default}", paused
    assert "spring" in [job.id for job in call(200, list_jobs).items]
    assert "deferred" in call(200, get_report_csv, by="job").splitlines()[0].split(",")
    job = models.RecipientFilter(job_id="spring")
    assert call(200, hold_recipients, body=models.Selection(filter_=job)).changed == 1
    [held] = call(200, list_recipients, recipient="ann@*").items
    assert held.held
    assert (
        call(200, get_message, held.message_id).recipients[0].recipient
        == "ann@a.example"
    )
    assert call(200, delete_recipients, body=models.Deletion(filter_=job)).deleted == 1


tenants()
credentials_and_keys()
suppressions()
queue()
