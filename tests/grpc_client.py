"""Calls a node's gRPC services with Google's client, knowing only what reflection tells it."""

import sys

import grpc
from google.protobuf import json_format, message_factory
from google.protobuf.descriptor_pool import DescriptorPool
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)

channel = grpc.insecure_channel(f"unix://{sys.argv[1]}", [("grpc.default_authority", "localhost")])
database = ProtoReflectionDescriptorDatabase(channel)
pool = DescriptorPool(database)


def call(service, name, /, **fields):
    method = pool.FindServiceByName(service).FindMethodByName(name)
    request = message_factory.GetMessageClass(method.input_type)
    reply = message_factory.GetMessageClass(method.output_type)
    stub = channel.unary_unary(f"/{service}/{name}", request.SerializeToString, reply.FromString)
    return json_format.MessageToDict(stub(request(**fields), timeout=30))


services = database.get_services()
assert "convoy.admin.v1.Admin" in services, services
assert not any(".peer." in name for name in services), services
for listed in services:
    assert pool.FindServiceByName(listed).methods, listed

assert call("grpc.health.v1.Health", "Check") == {"status": "SERVING"}
assert call("convoy.objects.v1.Tenants", "Create", name="acme")["changed"]
submitted = call(
    "convoy.submission.v1.Submission",
    "Submit",
    sender="a@acme.example",
    recipients=["ann@x.example"],
    message=b"From: a@acme.example\r\nSubject: by gRPC\r\n\r\nhello\r\n",
    tenant="acme",
)
assert submitted["accepted"] == 1, submitted
