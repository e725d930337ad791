"""Calls a method of a node without the .proto files, through gRPC reflection: python3 reflection.py CONTEXT SERVICE/METHOD"""

import json
import sys

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from grpc_reflection.v1alpha import reflection_pb2
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase


def services(channel, version):
    """Lists the services through one version of the reflection API, "v1" or "v1alpha".

    The Python library supports only v1alpha. Both versions have the same messages, so this function builds the call itself.
    """
    list_services = channel.stream_stream(
        f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo",
        reflection_pb2.ServerReflectionRequest.SerializeToString,
        reflection_pb2.ServerReflectionResponse.FromString,
    )
    request = reflection_pb2.ServerReflectionRequest(list_services="")
    answer = next(list_services(iter([request]), timeout=10, wait_for_ready=True))
    return sorted(service.name for service in answer.list_services_response.service)


context_file, path = sys.argv[1:]
with open(context_file) as file:
    context = json.load(file)
credentials = grpc.composite_channel_credentials(
    grpc.ssl_channel_credentials(context["authority"].encode()),
    grpc.access_token_call_credentials(context["token"]),
)
service_name, method_name = path.split("/")
with grpc.secure_channel(context["endpoints"][0], credentials) as channel:
    for version in ("v1", "v1alpha"):
        found = services(channel, version)
        if service_name not in found:
            sys.exit(f"reflection {version} doesn't list {service_name}, but {found}")
    service = DescriptorPool(ProtoReflectionDescriptorDatabase(channel)).FindServiceByName(service_name)
    method = service.methods_by_name[method_name]
    request, response = GetMessageClass(method.input_type), GetMessageClass(method.output_type)
    call = channel.unary_unary(f"/{path}", request.SerializeToString, response.FromString)
    print(call(request(), timeout=10))
