"""Checks the routes, commands, flags, variables and metrics of the release 6f68d71 against today's program."""

import json
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import commands
import page
import pytest
import script
from cluster import PROGRAM, REPOSITORY, Cluster, wait_until
from nodes import ENDPOINTS, RELEASE, get, new_folder, open_session, post, request, run, running, serve_command
from releases import assert_kept, recorded

# What crates/migrate/README.md lists as gone. Another test checks the messages.
BENCH = re.compile(
    r"bench (keepalive|failover|overload|soak|scale|\w+ --"
    r"(locks|hold|stale|signed|warmup|rounds|csv|svg|data-dir))"
)
GONE_SERIES = re.compile(r'"(handed_over|taken_over|hand_over|downgrade)"')
EARLIER_WORDS = re.compile(
    r"(?i)baton|json-v1|--(permits|closed|least|most|keep-log|snapshot-every|events-kept|window|patience)\b|"
    r"--refused-|storm.refusals|"
    r"rejections.kept|--progress-every|progress_every_ms|PALISADE_WINDOW|storage convert|palisade audit|"
    r"/v1/(locks|sessions|operators|guards|sequencers)/|"
    r"palisade_(locks_held|lock_delays|flush_seconds|wait_cycles)|\bGuardName\b|\bFenceFeed\b"
)


@pytest.fixture
def nodes(tmp_path):
    with running(PROGRAM, new_folder(tmp_path)):
        yield


def test_routes_and_commands_answer_as_recorded(nodes):
    answers, found = recorded(RELEASE, "answers.json"), script.Script(PROGRAM).play("json-v1")
    wrong = [f"{name}\n  was {was}\n  is  {found[name]}" for name, was in answers.items() if found[name] != was]
    assert len(answers) > 90
    assert not wrong, "\n".join(wrong)


def test_the_http_page_runs(nodes, tmp_path):
    count, wrong = page.play(tmp_path)
    assert count > 35
    assert not wrong, "\n".join(wrong)


def without_version(series):
    """Each release has its own value of this label."""
    return re.sub(r'\bversion="\d[^"]*"', "version", series)


def test_metrics_have_their_names(nodes):
    was = [line for line in recorded(RELEASE, "metrics.json") if not GONE_SERIES.search(line)]
    assert_kept([*map(without_version, was)], map(without_version, script.metric_names("?format=v1")), "series")

    # Without the parameter, only the labels and the name of one gauge are missing.
    types = [line for line in script.metric_lines() if line.startswith("# TYPE")]
    assert_kept(
        [line for line in was if line.startswith("# TYPE") and line != "# TYPE palisade_rejection_storms gauge"], types, "metrics"
    )
    families = [line.split()[2] for line in types]
    assert len(families) == len(set(families)), "a strict parser refuses a family that appears twice"

    post("locks/acquire", open_session("holder"), number=1, lock="a")
    wait_until(
        lambda: {"palisade_locks_held 1", "palisade_slots_held 1"} <= set(script.metric_lines()), "both names count the lock"
    )
    assert script.metric_lines()[-1] == "# EOF"


def test_commands_and_flags_are_accepted():
    lines = [line for line in recorded(RELEASE, "commands.json") if not BENCH.match(line)]
    with ThreadPoolExecutor(2) as pool:
        accepted = pool.map(lambda line: line if commands.is_accepted(PROGRAM, line) else None, lines)
    assert_kept(lines, accepted, "commands and flags")


def test_flags_and_variables_have_their_effect():
    def setting(name, *flags, **variables):
        result = run(PROGRAM, "-o", "json", "config", "show", "--", "serve", *flags, **variables)
        return next(row["values"] for row in json.loads(result.stdout)["settings"] if row["name"] == name)

    assert setting("--snapshot-count", "--snapshot-every", "7") == ["7"]
    assert setting("--storm-rejections", PALISADE_STORM_REFUSALS="8") == ["8"]
    assert setting("--stream-requests-max", PALISADE_WINDOW="9") == ["9"]
    assert setting("--stream-requests-max", PALISADE_WINDOW="9", PALISADE_STREAM_REQUESTS_MAX="10") == ["10"]


def test_audit_prints_its_own_json(nodes):
    assert json.loads(run(PROGRAM, "-o", "json", "audit").stdout)["boundaries"] == []
    assert json.loads(run(PROGRAM, "-o", "json", "incidents", "audit").stdout)["incidents"] == []


def test_what_is_gone_names_its_replacement(nodes, tmp_path):
    for words, replacement in [
        ("bench soak --minutes 1", "cargo bench --bench cluster -- soak"),
        ("--timeout 5s bench failover", "benches/peers/compare"),
        ("bench grant --csv=out.csv", "-o json"),
    ]:
        result = run(PROGRAM, *words.split())
        assert (result.returncode, replacement in result.stderr) == (2, True), result.stderr

    secure = [word for word in serve_command(PROGRAM, tmp_path, 0) if word != "--insecure"]
    result = run(*secure, "--rejections-kept", "5")
    assert result.returncode == 2
    assert all(text in result.stderr for text in ("--key", "--insecure", "no longer have an effect")), result.stderr

    session = open_session("holder")
    for path, fields, replacement in [
        ("locks/downgrade", session, "shared mode"),
        ("locks/hand_over", session, "release the lock"),
        ("sessions/open", {"replaces": session}, "close the earlier session"),
    ]:
        status, problem = request(path, fields)
        assert (status, problem["took_effect"], replacement in problem["detail"]) == (501, "no", True), problem
    assert len(get("sessions")["sessions"]) == 1

    curl = ["curl", "-si", "--http2-prior-knowledge", "-H", "Content-Type: application/grpc", "-d", ""]
    headers = subprocess.run(
        [*curl, f"http://{ENDPOINTS[0]}/palisade.v1.Sessions/Stream"], capture_output=True, text=True, check=False
    ).stdout
    assert "grpc-status: 12" in headers
    assert "LockService" in headers


def test_a_node_without_a_key_grants_without_sequencers(tmp_path):
    with running(PROGRAM, tmp_path):
        grant = post("locks/acquire", open_session("holder"), number=1, lock="a")
    assert (grant["state"], grant["sequencer"]) == ("granted", None)


def test_credentials_and_rights_apply():
    with Cluster() as cluster:
        worker = json.loads(cluster.add_principal("worker", "acquire orders/*").read_text())["token"]

        def status(path, fields=None, token=worker):
            return cluster.request(1, f"/v1/{path}", fields, token)[0]

        session = {
            name: value
            for name, value in cluster.request(1, "/v1/sessions/open", {"ttl_ms": 60_000}, worker)[1].items()
            if name in ("session", "secret")
        }
        token = cluster.call("lock", key="k" * 16, lock="billing/1")["token"]
        assert status("locks/acquire", session | {"number": 1, "lock": "orders/1"}) == 200
        assert status("sessions/keepalive", session, cluster.root["token"]) == 401
        assert [lock["lock"] for lock in cluster.request(1, "/v1/locks", token=worker)[1]["locks"]] == ["orders/1"]
        forbidden = [
            ("locks/acquire", session | {"number": 2, "lock": "billing/2"}),
            ("operators/break", {"lock": "billing/1", "token": token}),
            ("operators/end_session", {"session": session["session"]}),
            ("operators/capacity", {"lock": "orders/1", "capacity": 2}),
            ("operators/delay_rule", {"prefix": "orders/"}),
            ("operators/settings", {"locks_max": 5}),
            ("guards/confirm", {"guard": "db", "lock": "orders/1", "floor": 5}),
            ("rejections", {"guard": "db"}),
            *((f"{path}?name=billing/1", None) for path in ("locks/who", "history", "watch", "events")),
            *((f"{path}?prefix=billing/", None) for path in ("locks", "audit", "rejections")),
        ]
        for path, fields in forbidden:
            assert (path, status(path, fields)) == (path, 403)
        for path, fields in [*forbidden, ("status", None), ("sessions/open", {}), ("locks/downgrade", {})]:
            code, problem = cluster.request(1, f"/v1/{path}", fields, "pal1.root.0.AAAA")
            assert (path, code, problem["took_effect"]) == (path, 401, "no")


def test_limits_apply(tmp_path):
    with running(
        PROGRAM, tmp_path, "--reports-per-second", "1", "--body-bytes-max", "4096", "--calls-max", "2", "--watches-max", "1"
    ):
        assert request("sessions/open", {"client": "x" * 5000})[1]["title"] == "TOO_LARGE"
        assert "RATE_LIMITED" in [request("rejections", {"guard": "db"})[1].get("title") for _ in range(20)]

        # Calls that wait for a lock use up the limit of calls. Keepalives must still get through.
        holder, waiter = open_session("holder"), open_session("waiter")
        post("locks/acquire", holder, number=1, lock="a")
        with ThreadPoolExecutor(2) as pool:

            def wait(number):
                wait_until(
                    lambda: request("locks/acquire", waiter | {"number": number, "lock": "a", "wait": "session"})[0] == 410,
                    "the session ends",
                )

            waits = [pool.submit(wait, number) for number in (1, 2)]
            wait_until(lambda: request("locks/who?name=a")[0] == 429, "the calls are used up")
            assert request("sessions/keepalive", holder)[0] == 200
            assert request("sessions/close", waiter, node=1)[0] == 200
            for done in waits:
                done.result()


def test_help_docs_and_other_modules_lack_the_earlier_names():
    lines = {line.split(" -")[0] for line in commands.command_lines(PROGRAM) if not line.startswith("-")}
    texts = {f"palisade {line} --help": commands.ask_for_help(PROGRAM, line.split()).stdout for line in lines}
    texts["completions"] = run(PROGRAM, "completions", "bash").stdout
    assert not {"audit", "storage"} & lines
    for pattern in ("README.md", "docs/**/*.md", "crates/**/*.rs", "crates/**/*.txt"):
        for path in REPOSITORY.glob(pattern):
            name = str(path.relative_to(REPOSITORY))
            if not re.search(r"/(compat|aliases|migrate)\b|/tests/", name):
                texts[name] = path.read_text()
    assert {name: found[0] for name, text in texts.items() if (found := EARLIER_WORDS.search(text))} == {}
