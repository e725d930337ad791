"""Compares the host, the path, the identity and the proxy of a request with those of the real AWS CLI.

Each setup names all its endpoints on loopback. crates/cli/running/bucket/endpoint.rs tests the hosts of AWS, without a request.
"""

import os
import subprocess

import pytest
from cloud import Cloud
from cluster import PROGRAM
from store import is_about_network

USUAL = "AWS_ENDPOINT_URL=@store AWS_EC2_METADATA_SERVICE_ENDPOINT=@instance AWS_DEFAULT_REGION=us-east-1 AWS_MAX_ATTEMPTS=1"
KEYS = "AWS_ACCESS_KEY_ID=variable AWS_SECRET_ACCESS_KEY=secret"
POD = "AWS_WEB_IDENTITY_TOKEN_FILE=token AWS_ROLE_ARN=arn:aws:iam::123456789012:role/pod"
CONTAINER = "AWS_CONTAINER_CREDENTIALS_FULL_URI=@container/keys"
ROLE = "role_arn = arn:aws:iam::123456789012:role/"
NAMED = f"{KEYS} AWS_ENDPOINT_URL=http://localhost:#store http_proxy=@proxy"
NO_URL = f"{KEYS} AWS_ENDPOINT_URL="
SERVICES = "[default]\nendpoint_url = @store\nservices = own\n[services own]\ns3 =\n  endpoint_url = @other\n"


def keys(name):
    return f"aws_access_key_id = {name}\naws_secret_access_key = secret\n"


def style(name):
    return f"[default]\ns3 =\n  addressing_style = {name}\n"


# Each setup has its variables, ~/.aws/config, ~/.aws/credentials, and a part of the one request. `None` means that both must fail.
SETUPS = {
    "general endpoint": (KEYS, "", "", "store 127.0.0.1:#store/lake/export/current variable None us-east-1"),
    "endpoint of S3": (f"{KEYS} AWS_ENDPOINT_URL_S3=@other", "", "", "other "),
    "endpoint with a path": (f"{KEYS} AWS_ENDPOINT_URL=@store/s3/", "", "", "/s3/lake/export/current"),
    "endpoint of the profile": (NO_URL, "[default]\nendpoint_url = @other", "", "other "),
    "variable before the services": (KEYS, SERVICES, "", "store "),
    "section of services": (NO_URL, SERVICES, "", "other "),
    "missing section of services": (NO_URL, "[default]\nendpoint_url = @store\nservices = gone", "", None),
    "colons": (NO_URL, "[default]\nendpoint_url: @other", "", "other "),
    "inherited setting": (NO_URL, "[DEFAULT]\nendpoint_url = @other\n[default]\noutput = json", "", "other "),
    "variable in a path": (f"{NO_URL} AWS_CONFIG_FILE=${{HOME}}/.aws/credentials", "", "[default]\nendpoint_url=@other", "other "),
    "FIPS beside an endpoint": (f"{KEYS} AWS_USE_FIPS_ENDPOINT=true", "", "", "store "),
    "region of the profile": (f"{KEYS} AWS_DEFAULT_REGION=", "[default]\nregion = eu-west-3", "", " eu-west-3"),
    "bucket in the host": (NAMED, style("virtual"), "", "lake.localhost:#store/export/current"),
    "bucket in the path": (NAMED, style("auto"), "", " localhost:#store/lake/export/current"),
    "address has no room for a bucket": (KEYS, style("virtual"), "", " 127.0.0.1:#store/lake/"),
    "unknown style": (KEYS, style("host"), "", None),
    "variables before a profile": (f"{KEYS} AWS_PROFILE=etl", "", f"[etl]\n{keys('file')}", " variable "),
    "old name of the token": (f"{KEYS} AWS_SECURITY_TOKEN=old", "", "", " variable old "),
    "credentials before config": (
        "",
        f"[default]\n{keys('config')}aws_session_token = a",
        f"[default]\n{keys('file')}",
        " file None ",
    ),
    "credentials before a process": ("", "[default]\ncredential_process = keys process", f"[default]\n{keys('file')}", " file "),
    "process before config": ("", f"[default]\n{keys('config')}credential_process = 'keys' process", "", " process session "),
    "key in two files": ("", "[default]\naws_secret_access_key = secret", "[default]\naws_access_key_id = a", None),
    "indented secret": ("", "", "[default]\naws_access_key_id = a\n  aws_secret_access_key = secret", None),
    "failing process": (CONTAINER, "[default]\ncredential_process = false", "", None),
    "file of boto": ("BOTO_CONFIG=.aws/credentials", "", f"[Credentials]\n{keys('boto')}", " boto "),
    "pod": (POD, "", f"[default]\n{keys('file')}", " store.pod.proof session "),
    "pod with an endpoint for STS": (f"{POD} AWS_ENDPOINT_URL_STS=@sts", "", "", " sts.pod.proof "),
    "pod without a role": (f"{CONTAINER} AWS_WEB_IDENTITY_TOKEN_FILE=token", "", "", None),
    "web identity of a profile": ("", f"[default]\n{ROLE}own\nweb_identity_token_file = token", "", " store.own.proof "),
    "role before a pod": (POD, f"[default]\n{ROLE}etl\nsource_profile = a", f"[a]\n{keys('file')}", " store.etl.file "),
    "role of its own profile": (
        "",
        f"[default]\n{ROLE}etl\nsource_profile=default\nexternal_id=id",
        f"[default]\n{keys('a')}",
        ".a.id ",
    ),
    "chain of roles": (
        "AWS_PROFILE=b",
        f"[profile b]\n{ROLE}b\nsource_profile = a\n[profile a]\n{ROLE}a\ncredential_source = Ec2InstanceMetadata",
        "",
        " store.b.store.a.instance.v2 ",
    ),
    "circle of roles": ("", f"[default]\n{ROLE}a\nsource_profile = a\n[profile a]\n{ROLE}a\nsource_profile = default", "", None),
    "denied role": (CONTAINER, f"[default]\n{ROLE}denied\nsource_profile = a", f"[a]\n{keys('file')}", None),
    "container without a token": (CONTAINER, "", "", " container.None "),
    "container with a token": (f"{CONTAINER} AWS_CONTAINER_AUTHORIZATION_TOKEN=a", "", "", " container.a "),
    "token file before the token": (
        f"{CONTAINER} AWS_CONTAINER_AUTHORIZATION_TOKEN=a AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=token",
        "",
        "",
        " container.proof ",
    ),
    "instance": ("", "", "", " instance.v2 "),
    "instance without tokens": (
        "AWS_EC2_METADATA_SERVICE_ENDPOINT=",
        "[default]\nec2_metadata_service_endpoint=@other",
        "",
        "other.None",
    ),
    "instance behind a bridge": ("AWS_EC2_METADATA_SERVICE_ENDPOINT=@container", "", "", " container.None "),
    "no keys": ("AWS_EC2_METADATA_DISABLED=true", "", "", None),
    "proxy in upper case": (f"{KEYS} HTTP_PROXY=@proxy HTTPS_PROXY=@proxy2", "", "", "proxy "),
    "proxy in lower case wins": (f"{KEYS} HTTP_PROXY=@proxy http_proxy=127.0.0.1:#proxy2", "", "", "proxy2 "),
    "exception by name": (f"{NAMED} no_proxy=example.test,.localhost", "", "", "store "),
    "exception with a port": (f"{KEYS} http_proxy=@proxy NO_PROXY=127.0.0.1:#store", "", "", "store "),
    "exception for all": (f"{KEYS} http_proxy=@proxy no_proxy=*", "", "", "store "),
    "proxy for SOCKS": (f"{KEYS} ALL_PROXY=socks5://127.0.0.1:#proxy", "", "", "store "),
    "container bypasses the proxy": (f"{CONTAINER} http_proxy=@proxy", "", "", "/export/current container.None "),
}


def requests_of(cloud, variables, *command):
    inherited = {name: value for name, value in os.environ.items() if not is_about_network(name)}
    own = {name: value for name, value in cloud.variables(f"{USUAL} {variables}").items() if value}
    environment = inherited | own | {"HOME": str(cloud.home), "PATH": f"{cloud.home}/bin:{os.environ['PATH']}"}
    cloud.asked.clear()
    done = subprocess.run(command, cwd=cloud.home, env=environment, capture_output=True, text=True, timeout=120, check=False)
    print(done.stderr)
    return sorted(cloud.asked)


@pytest.mark.parametrize("name", SETUPS)
def test_request_is_that_of_the_aws_cli(tmp_path, name):
    variables, config, credentials, expected = SETUPS[name]
    with Cloud(tmp_path) as cloud:
        cloud.write({".aws/config": config, ".aws/credentials": credentials})
        theirs = requests_of(cloud, variables, "aws", "s3api", "get-object", "--bucket", "lake", "--key", "export/current", "out")
        assert [cloud.fill(expected) in request for request in theirs] == ([True] if expected else []), theirs
        assert requests_of(cloud, variables, PROGRAM, "bucket", "current", "s3://lake/export") == theirs


# docs/reference/s3.md promises these, although a version of the AWS CLI ignores them.
DIFFERENCES = {
    "AWS_ENDPOINT": (f"{NO_URL} AWS_ENDPOINT=@other", "[default]\nendpoint_url = @store", "", "other "),
    "AWS_ENDPOINT comes last": (f"{KEYS} AWS_ENDPOINT=@other", "", "", "store "),
    "AWS_REGION": (f"{KEYS} AWS_REGION=eu-west-3", "", "", " eu-west-3"),
    "AWS_PROFILE": ("AWS_PROFILE=a AWS_DEFAULT_PROFILE=b", "", f"[a]\n{keys('a')}[b]\n{keys('b')}", " a "),
    "ALL_PROXY": (f"{KEYS} ALL_PROXY=@proxy", "", "", "proxy "),
    "range of exceptions": (f"{KEYS} HTTP_PROXY=@proxy NO_PROXY=127.0.0.0/8", "", "", "store "),
}


@pytest.mark.parametrize("name", DIFFERENCES)
def test_documented_difference_from_the_aws_cli(tmp_path, name):
    variables, config, credentials, expected = DIFFERENCES[name]
    with Cloud(tmp_path) as cloud:
        cloud.write({".aws/config": config, ".aws/credentials": credentials})
        (request,) = requests_of(cloud, variables, PROGRAM, "bucket", "current", "s3://lake/export")
        assert expected in request


def test_configured_endpoints_can_be_ignored(tmp_path):
    variables = f"{KEYS} AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true AWS_ENDPOINT=@other"
    with Cloud(tmp_path) as cloud:
        (request,) = requests_of(cloud, variables, PROGRAM, "bucket", "current", "s3://lake/export")
        assert request.startswith("other ")
