"""Checks that a run is published with keys that are valid at that moment, and with what its store demands."""

import ssl
import time

import pytest
from cloud import Cloud, key_id
from cluster import wait_until
from store import Relay, refusal, signed_again

NO_KEYS = {"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}
EXPIRED = refusal(400, "ExpiredToken")
ROLE = "arn:aws:iam::123456789012:role/END"
# Each source has its variables and its ~/.aws/config. The name of each key has the time of its end.
SOURCES = {
    "process": ("", "[default]\ncredential_process = keys END 2"),
    "role": ("", f"[default]\nrole_arn = {ROLE}\nsource_profile = a\n[profile a]\ncredential_process = keys a"),
    "pod": (f"AWS_WEB_IDENTITY_TOKEN_FILE=token AWS_ROLE_ARN={ROLE}", ""),
    "container": ("AWS_CONTAINER_CREDENTIALS_FULL_URI=@container/keys AWS_CONTAINER_AUTHORIZATION_TOKEN=END", ""),
    "instance": ("AWS_EC2_METADATA_DISABLED=false AWS_EC2_METADATA_SERVICE_ENDPOINT=@instance", ""),
}


def credentials(name):
    return f"[default]\naws_access_key_id = {name}\naws_secret_access_key = secret\n"


def test_job_that_outlives_three_sets_of_keys_is_published(lake):
    """The sources run side by side, because each waits for 6 s."""

    def check_time(request):
        end = next(int(word) for word in key_id(request).split(".") if word.isdigit())
        return signed_again(request) if end >= time.time() - 1 else EXPIRED

    with Cloud(lake.folder, seconds=2) as cloud, Relay(check_time) as relay:
        pointer, runs = lake.read("current"), {}
        for name, (variables, config) in SOURCES.items():
            cloud.write({name: config})
            lake.prefix = f"{lake.lock}-{name}"
            lake.write("current", pointer.replace(lake.lock, lake.prefix))
            own = cloud.variables(f"{variables} AWS_CONFIG_FILE={name} AWS_ENDPOINT_URL_STS=@sts AWS_ENDPOINT_URL={relay.url}")
            job = ["palisade", "lock", lake.prefix, "--publish", lake.url, "-c", f"sleep 6; {lake.JOB}"]
            runs[lake.prefix] = lake.start(*job, **own, **NO_KEYS)
        for lake.prefix, process in runs.items():
            lake.finish(process)
            assert lake.current(), lake.prefix


@pytest.mark.parametrize("meanwhile", ["true", ": > .aws/credentials"], ids=["old keys", "empty file"])
def test_finished_job_waits_for_new_keys_and_takes_no_other_identity(lake, meanwhile):
    seen = []

    def check_key(request):
        seen.append(key_id(request))
        return EXPIRED if seen[-1] == "first" and (lake.folder / "expired").exists() else signed_again(request)

    with Cloud(lake.folder) as cloud, Relay(check_key) as relay:
        cloud.write({".aws/credentials": credentials("first")})
        own = cloud.variables(f"AWS_CONTAINER_CREDENTIALS_FULL_URI=@container/keys AWS_ENDPOINT_URL={relay.url}")
        job = lake.start(*lake.locked(f"{lake.JOB}; {meanwhile}; touch expired"), **own, **NO_KEYS)
        wait_until((lake.folder / "expired").exists, "the job ends")
        # A later renewal makes the test weaker, but never wrong.
        time.sleep(0.5)
        cloud.write({".aws/credentials": credentials("second")})
        lake.finish(job)
    assert lake.current() and set(seen) == {"first", "second"}


def test_revoked_keys_are_replaced_before_their_end(lake):
    def check_key(request):
        is_revoked = key_id(request) != (lake.folder / "name").read_text().strip()
        return refusal(403, "InvalidAccessKeyId") if is_revoked else signed_again(request)

    with Cloud(lake.folder) as cloud, Relay(check_key) as relay:
        cloud.write({"name": "first", ".aws/config": "[default]\ncredential_process = sh -c 'keys $(cat name)'"})
        lake.publish(f"echo second > name; {lake.JOB}", AWS_ENDPOINT_URL=relay.url, **NO_KEYS)
    assert lake.current()


def test_slow_process_is_named_while_the_lock_waits_for_it(lake):
    with Cloud(lake.folder) as cloud:
        cloud.write({".aws/config": "[default]\ncredential_process = sleep 600"})
        job = lake.start(*lake.locked(), **NO_KEYS)
        assert "waiting for credential_process in [default]" in job.stderr.readline()
        job.terminate()
        lake.finish(job, 143)


@pytest.mark.parametrize("setting", ["sso_role_name = a", "login_session = a", f"role_arn = {ROLE}\nmfa_serial = a"])
def test_sign_in_is_left_to_the_aws_cli(lake, setting):
    cli = '#!/bin/sh\n[ "$*" = "configure export-credentials --format=process --profile=a b" ] && exec keys exported'
    with Cloud(lake.folder) as cloud:
        cloud.write({".aws/config": f"[profile 'a b']\n{setting}", "bin/aws": cli})
        (lake.folder / "bin/aws").chmod(0o755)
        own = NO_KEYS | {"AWS_PROFILE": "a b", "AWS_ENDPOINT_URL": cloud.urls["store"]}
        lake.run("palisade", "bucket", "current", lake.url, code=5, **own)
        assert " exported " in cloud.asked.pop()
        cloud.write({"bin/aws": "#!/bin/sh\necho 'the token has expired' >&2; exit 1"})
        message = lake.refused(**own)
    assert "the token has expired" in message and setting.splitlines()[-1].split()[0] in message


@pytest.mark.parametrize(
    ("config", "variables", "cause"),
    [
        ("region = a/b", "AWS_DEFAULT_REGION=", "check region in [default] of "),
        ("", "AWS_DEFAULT_REGION=a/b", "check AWS_DEFAULT_REGION"),
        ("endpoint_url = store", "AWS_ENDPOINT_URL=", "/.aws/config must look like"),
        ("endpoint_url = https://127.0.0.1:#store", "AWS_ENDPOINT_URL=", "doesn't speak TLS; check endpoint_url in [default]"),
        ("ca_bundle = gone", "", "ca_bundle in [default] of "),
        ("aws_access_key_id = a\naws_secret_access_key = b", "AWS_ACCESS_KEY_ID=", "the keys come from [default] of "),
        ("credential_process = echo test-secret-text", "AWS_ACCESS_KEY_ID=", "credential_process in [default] of "),
        ("", "AWS_ACCESS_KEY_ID= AWS_CREDENTIAL_FILE=keys", "AWS_CREDENTIAL_FILE isn't supported"),
        ("", "AWS_SSE_KMS_KEY_ID=key", "AWS_SSE_KMS_KEY_ID needs AWS_SERVER_SIDE_ENCRYPTION"),
        ("", "AWS_SERVER_SIDE_ENCRYPTION=yes", "AWS_SERVER_SIDE_ENCRYPTION must be"),
        ("", "http_proxy=socks5://127.0.0.1:#proxy", "http_proxy must look like"),
    ],
)
def test_error_names_where_the_value_came_from(lake, config, variables, cause):
    with Cloud(lake.folder) as cloud:
        cloud.write({".aws/config": f"[default]\n{config}"})
        assert cause in lake.refused(**cloud.variables(variables))


def test_container_token_goes_only_to_a_trusted_address(lake):
    """0.0.0.0 leads to the stand-in, but isn't a loopback address."""
    variables = "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://0.0.0.0:#container/keys AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=token"
    with Cloud(lake.folder) as cloud:
        assert "could not get keys from AWS_CONTAINER_CREDENTIALS_FULL_URI" in lake.refused(**cloud.variables(variables), **NO_KEYS)


def test_policy_that_demands_encryption_leads_to_the_variable(lake):
    def demand(request):
        asked = [request.headers[f"x-amz-server-side-encryption{end}"] for end in ("", "-aws-kms-key-id")]
        return refusal(403, "AccessDenied") if request.command == "PUT" and asked != ["aws:kms", "key"] else signed_again(request)

    with Relay(demand) as relay:
        assert "AWS_SERVER_SIDE_ENCRYPTION" in lake.refused(AWS_ENDPOINT_URL=relay.url)
        lake.publish(AWS_ENDPOINT_URL=relay.url, AWS_SERVER_SIDE_ENCRYPTION="aws:kms", AWS_SSE_KMS_KEY_ID="key")
    assert lake.current()


@pytest.mark.parametrize("variable", ["AWS_CA_BUNDLE", "REQUESTS_CA_BUNDLE"])
def test_self_signed_store_is_trusted_only_by_its_own_certificate(lake, variable):
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=store"]
    for name in ("own", "other"):
        lake.run(*new, "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", f"{name}.key", "-out", f"{name}.crt")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(lake.folder / "own.crt", lake.folder / "own.key")
    with Relay(signed_again, tls=tls) as relay:
        assert "self-signed certificate" in lake.refused(AWS_ENDPOINT_URL=relay.url, **{variable: "other.crt"})
        assert "certificate" in lake.refused(AWS_ENDPOINT_URL=relay.url.replace("127.0.0.1", "localhost"), **{variable: "own.crt"})
        lake.publish(AWS_ENDPOINT_URL=relay.url, **{variable: "own.crt"})
    assert lake.current()


@pytest.mark.parametrize("ignores_bare_tags", [False, True])
def test_store_that_refuses_quotes_works_if_its_conditions_do(lake, ignores_bare_tags):
    def compare_bare(request):
        tag = request.headers["If-Match"]
        del request.headers["If-Match"]
        if tag and '"' in tag:
            return refusal(412, "PreconditionFailed")
        if tag and not ignores_bare_tags:
            request.headers["If-Match"] = f'"{tag}"'
        return signed_again(request)

    with Relay(compare_bare) as relay:
        if ignores_bare_tags:
            assert "ignores the conditions" in lake.refused(AWS_ENDPOINT_URL=relay.url)
        else:
            lake.publish(AWS_ENDPOINT_URL=relay.url)
            assert lake.current() and len(relay.requests) <= 50


def test_bucket_in_the_host_is_published_and_cleaned(lake):
    def by_host(request):
        bucket, _, _ = request.headers["Host"].partition(".localhost")
        request.path = f"/{bucket}/{request.path.split('/', 3)[3]}"
        return signed_again(request)

    with Cloud(lake.folder) as cloud, Relay(by_host) as proxy:
        cloud.write({".aws/config": "[default]\ns3 =\n  addressing_style = virtual"})
        own = cloud.variables(f"AWS_ENDPOINT_URL=http://localhost:#store http_proxy={proxy.url}")
        for _ in range(2):
            lake.publish(f"unset http_proxy; {lake.JOB}", **own)
        assert len(lake.clean("--keep", "1", **own)) == 1
    assert lake.keys() == {f"runs/{lake.current()}/part"}
