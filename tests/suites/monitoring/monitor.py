"""Runs Prometheus and Alertmanager with the files of deploy/monitoring, and receives their alerts with a webhook.

The test replaces the addresses in these files and shortens their times. rules.yml tests the alerts with the original times.
"""

import contextlib
import http.server
import json
import re
import subprocess
import textwrap
import threading
import time
import urllib.error
import urllib.parse
import urllib.request

import files
import yaml
from cluster import free_port, wait_until

# The scrape jobs of Prometheus. "palisade" scrapes the metrics ports. "palisade-production" comes from
# docs/operate/monitoring.md, and scrapes the client ports with TLS and an access token.
JOBS = {"palisade", "palisade-production"}
# The longest wait for an alert to arrive or end. It is several times the shortened window of the rules (30 s), so that an
# alert that a stall of the test machine has caused has time to end.
WAIT_SECONDS = 120


@contextlib.contextmanager
def running(*command, **options):
    with subprocess.Popen(command, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def fetch(url):
    """Returns the JSON document at an address, or `None` while the server starts."""
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=60) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        assert error.code == 503, f"{urllib.parse.unquote_plus(url)}: {error.read().decode()}"
    except urllib.error.URLError:
        pass
    return None


class Webhook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        for alert in message["alerts"]:
            self.server.alerts.append(alert["labels"] | {"status": alert["status"], "receiver": message["receiver"]})
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


class Monitor(contextlib.ExitStack):
    def __init__(self, cluster):
        super().__init__()
        self.cluster = cluster
        self.fired = set()
        self.addresses = {program: f"127.0.0.1:{free_port()}" for program in ["prometheus", "prometheus-alertmanager"]}
        self.webhook = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Webhook)
        self.webhook.alerts = []

    def start(self):
        threading.Thread(target=self.webhook.serve_forever, daemon=True).start()
        self._start_alertmanager()
        self._start_prometheus()
        # A rule sees an increase only if it has an earlier sample. So wait for samples of all 6 series (2 jobs, 3 nodes).
        recorded = "count(count_over_time(instance:palisade_holder_long_pauses:total[1h]) > 2) == 6"
        wait_until(lambda: self.query(recorded), "both jobs have scraped all nodes", WAIT_SECONDS)

    def _start_alertmanager(self):
        config = files.load("alertmanager.yml")
        config["route"] |= {"group_wait": "0s", "group_interval": "1s", "repeat_interval": "5s"}
        for receiver in config["receivers"]:
            receiver["webhook_configs"] = [{"url": f"http://127.0.0.1:{self.webhook.server_port}"}]
        self._run("prometheus-alertmanager", config, "--storage.path=alertmanager", "--cluster.listen-address=")
        wait_until(lambda: self.active_alerts() is not None, "Alertmanager responds")

    def _start_prometheus(self):
        cluster = self.cluster
        script = 'palisade() { "$PALISADE_BIN" "$@"; }\n'
        script += "palisade access add prometheus | jq -r .token > palisade.token\npalisade context authority > palisade-authority.pem\n"
        # This command and the rule below are from docs/operate/monitoring.md.
        script += files.code_block("sh", "observe nightly")
        subprocess.run(["bash", "-eo", "pipefail", "-c", script], cwd=cluster.folder, env=cluster.environment, check=True)
        rules = re.sub(r"\[\d+m\]", "[30s]", (files.FOLDER / "alerts.yml").read_text())
        rules += textwrap.indent(files.code_block("yaml", "NightlyOverdue").replace("26 * 3600", "10"), " " * 6)
        (cluster.folder / "alerts.yml").write_text(re.sub(r"for: \d+m", "for: 1s", rules))
        config = files.load("prometheus.yml")
        config["global"]["evaluation_interval"] = "500ms"
        config["alerting"]["alertmanagers"][0]["static_configs"] = [{"targets": [self.addresses["prometheus-alertmanager"]]}]
        config["scrape_configs"] += yaml.safe_load(files.code_block("yaml", "scrape_configs"))["scrape_configs"]
        for job, targets in zip(config["scrape_configs"], [cluster.metrics, cluster.endpoints]):
            job |= {"scrape_interval": "1s", "static_configs": [{"targets": targets}]}
        self._run("prometheus", config, "--storage.tsdb.path=prometheus", "--rules.alert.resend-delay=10s")

    def _run(self, program, config, *options):
        (self.cluster.folder / f"{program}.yml").write_text(yaml.safe_dump(config))
        common = [f"--config.file={program}.yml", f"--web.listen-address={self.addresses[program]}", "--log.level=error"]
        self.enter_context(running(program, *common, *options, cwd=self.cluster.folder))

    def active_alerts(self):
        return fetch(f"http://{self.addresses['prometheus-alertmanager']}/api/v2/alerts")

    def get(self, path, parameters):
        document = fetch(f"http://{self.addresses['prometheus']}/api/v1/{path}?{urllib.parse.urlencode(parameters)}")
        return document and document["data"]

    def query(self, query):
        data = self.get("query", {"query": query})
        return data and data["result"]

    def assert_never_raised(self, *names):
        raised = self.query(f'ALERTS{{alertname=~"{"|".join(names)}"}}[1h]')
        assert raised == [], f"these alerts had no cause: {raised}"

    def wait_silent(self, name, earlier_cause=None, **labels):
        """Waits until an alert is neither pending nor firing, or until the query `earlier_cause` has a result (see `expect`)."""
        matchers = ",".join(f'{label}="{value}"' for label, value in {"alertname": name, **labels}.items())
        query = f"ALERTS{{{matchers}}}" + (f" unless on () ({earlier_cause})" if earlier_cause else "")
        wait_until(lambda: self.query(query) == [], f"{name} is silent", WAIT_SECONDS)

    def wait_arrived(self, name, **labels):
        wanted = {"alertname": name, "status": "firing", **labels}.items()
        wait_until(lambda: any(wanted <= alert.items() for alert in self.webhook.alerts), f"{name} arrives with {labels}", WAIT_SECONDS)
        print(f"ok   {name} arrived with {labels}")

    @contextlib.contextmanager
    def expect(self, name, receiver="ticket", earlier_cause=None, **labels):
        """Checks that an alert is silent before the block, and arrives for both jobs after it.

        The `with` block causes the fault. It gets a function that returns whether the alert has arrived.

        An overloaded test machine can cause some faults by itself, such as elections. `earlier_cause` is a PromQL query
        that detects this. If it has a result, the alert doesn't have to be silent before the block.
        """
        self.wait_silent(name, earlier_cause, **labels)
        start, earlier = time.monotonic(), len(self.webhook.alerts)
        wanted = {"alertname": name, "receiver": receiver, "status": "firing", **labels}.items()

        def has_arrived():
            return JOBS <= {alert.get("job") for alert in self.webhook.alerts[earlier:] if wanted <= alert.items()}

        yield has_arrived
        wait_until(has_arrived, f"{name} arrives at the receiver {receiver}", WAIT_SECONDS)
        self.fired.add(name)
        print(f"ok   {name} arrived after {time.monotonic() - start:.0f} s")
