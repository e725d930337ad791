"""Checks that the monitoring files agree with each other, with the docs, and with the metrics of real nodes."""

import json
import re
import subprocess
from functools import partial
from pathlib import Path

import yaml
from cluster import REPOSITORY, wait_until

FOLDER = REPOSITORY / "deploy/monitoring"
PAGE = REPOSITORY / "docs/operate/monitoring.md"
RULE_TESTS = Path(__file__).with_name("rules.yml")


def load(name):
    return yaml.safe_load((FOLDER / name).read_text())


def alert_names():
    return {rule["alert"] for group in load("alerts.yml")["groups"] for rule in group["rules"] if "alert" in rule}


def code_block(language, containing):
    blocks = re.findall(rf"```{language}\n(.*?)```", PAGE.read_text(), re.DOTALL)
    return next(block for block in blocks if containing in block)


def each_alert_has_advice_and_a_rule_test():
    for path, pattern in [(PAGE, r"### (Palisade\w+)"), (RULE_TESTS, r'alertname="(\w+)"')]:
        difference = alert_names() ^ set(re.findall(pattern, path.read_text()))
        assert not difference, f"alerts.yml and {path.name} differ in {difference}"


def compose_profile_fits_the_files():
    command = ["docker-compose", "--profile", "monitoring", "config"]
    subprocess.run([*command, "--quiet"], cwd=REPOSITORY, check=True, timeout=120)
    # The output of that command differs between the versions of Compose, so read the file itself.
    services = yaml.safe_load((REPOSITORY / "docker-compose.yml").read_text())["services"]
    for name in ["prometheus", "alertmanager", "grafana"]:
        assert services[name]["profiles"] == ["monitoring"], f"{name} would start without the profile"
        for source in (volume.split(":")[0] for volume in services[name]["volumes"] if volume.startswith(".")):
            assert (REPOSITORY / source).exists(), f"{name} mounts {source}, which doesn't exist"
    nodes = {name: service["environment"] for name, service in services.items() if service.get("command") == "serve"}
    addresses = [node["PALISADE_METRICS_LISTEN"].replace("0.0.0.0", name) for name, node in nodes.items()]
    assert load("prometheus.yml")["scrape_configs"][0]["static_configs"] == [{"targets": addresses}], addresses
    dashboards = load("grafana/provider.yml")["providers"][0]["options"]["path"]
    assert any(f"dashboard.json:{dashboards}/" in volume for volume in services["grafana"]["volumes"]), dashboards


def named_metrics_and_label_values_exist(monitor, except_for=()):
    for path in [PAGE, RULE_TESTS, *FOLDER.rglob("*.yml"), *FOLDER.rglob("*.json")]:
        text = path.read_text().replace('\\"', '"')
        for name, matchers in set(re.findall(r"([\w:]*palisade_[\w:]+)(\{.*?\})?", text)):
            if name in except_for:
                continue
            series = monitor.get("series", {"match[]": name})
            assert series, f"{path.name} names {name}, but no node has this metric"
            for label, values in re.findall(r'(\w+)[=!~]+"(.*?)"', matchers):
                unknown = set(values.split("|")) - {labels.get(label) for labels in series}
                assert label in ("job", "instance") or (path, label) == (RULE_TESTS, "lock") or not unknown, f"{path.name}: {name} has no {label} {unknown}"


def dashboard_shows_the_incident(monitor):
    dashboard = json.loads((FOLDER / "grafana/dashboard.json").read_text())
    queries = [(panel, target) for panel in dashboard["panels"] for target in panel.get("targets", [])]
    queries += [({"type": "annotation"}, annotation) for annotation in dashboard["annotations"]["list"]]
    for panel, target in queries:
        # Only the scrape job with an access token gets the names of jobs.
        job = "palisade-production" if "{{lock}}" in target.get("legendFormat", "") else "palisade"
        query = target["expr"].replace("$job", job).replace("$__rate_interval", "30s").replace("$__range", "1h")
        # A "stat" panel shows one number, which the faults of incident.py must have raised above 0 at some time. The other
        # panels only need data: "> -Inf" accepts every value except NaN.
        comparison = "> 0" if panel["type"] == "stat" else "> -Inf"
        series = wait_until(partial(monitor.query, f"(({query}) {comparison})[1h:1s]"), f"{query} has data")
        for label in re.findall(r"{{(\w+)}}", target.get("legendFormat", "")):
            assert label in series[0]["metric"], f"the legend needs the label {label}, but {query} removes it"
    print(f"ok   {len(queries)} queries of the dashboard have data")
