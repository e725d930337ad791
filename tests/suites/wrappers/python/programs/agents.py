"""Starts a monitoring agent that keeps its data in memory. `start` returns an `Agent`."""

import contextlib
import importlib
import os
from collections.abc import Callable
from dataclasses import dataclass

# Nothing listens there, and the program has a network namespace of its own.
NOWHERE = "127.0.0.1:9"


@dataclass
class Agent:
    # Returns a context manager for one trace.
    trace: Callable
    # Returns what identifies the trace of the calling thread.
    context: Callable
    # Returns a text with the statements of all finished traces.
    statements: Callable


def sentry():
    import sentry_sdk

    envelopes = []

    class InMemory(sentry_sdk.Transport):
        def capture_envelope(self, envelope):
            envelopes.append(envelope.serialize())

    integrations = [
        getattr(importlib.import_module(f"sentry_sdk.integrations.{name.lower()}"), f"{name}Integration")()
        for name in ("Sqlalchemy", "AsyncPG", "Django")
    ]
    options = {"traces_sample_rate": 1, "auto_enabling_integrations": False, "release": "test", "send_client_reports": False}
    sentry_sdk.init(f"http://key@{NOWHERE}/1", transport=InMemory, integrations=integrations, **options)

    def statements():
        sentry_sdk.flush()
        return str(envelopes)

    return Agent(lambda: sentry_sdk.start_span(name="job"), lambda: sentry_sdk.get_traceparent()[:32], statements)


def opentelemetry():
    from opentelemetry import trace
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor
    from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

    exporter = InMemorySpanExporter()
    trace.set_tracer_provider(provider := TracerProvider())
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    for name in ("Threading", "Psycopg", "Psycopg2", "AsyncPG", "SQLAlchemy", "PyMySQL", "SQLite3"):
        module = importlib.import_module(f"opentelemetry.instrumentation.{name.lower()}")
        # The check knows neither the binary packages of the drivers nor the newest SQLAlchemy.
        getattr(module, f"{name}Instrumentor")().instrument(skip_dep_check=True)
    return Agent(
        lambda: trace.get_tracer("test").start_as_current_span("job"),
        lambda: trace.get_current_span().get_span_context().trace_id,
        lambda: str([dict(span.attributes) for span in exporter.get_finished_spans()]),
    )


def ddtrace():
    off = ("INSTRUMENTATION_TELEMETRY", "REMOTE_CONFIGURATION", "CRASHTRACKING", "TRACE_STATS_COMPUTATION", "RUNTIME_METRICS")
    os.environ.update({f"DD_{name}_ENABLED": "false" for name in off}, DD_TRACE_AGENT_URL=f"http://{NOWHERE}")
    os.environ.update(DD_DOGSTATSD_URL=f"udp://{NOWHERE}", DD_DJANGO_INSTRUMENT_DATABASES="true")
    from ddtrace import patch
    from ddtrace.trace import TraceFilter, tracer

    resources = []

    class InMemory(TraceFilter):
        def process_trace(self, spans):
            resources.extend(span.resource for span in spans)

    tracer.configure(trace_processors=[InMemory()])
    patch(**dict.fromkeys(("futures", "asyncio", "psycopg", "asyncpg", "sqlalchemy", "pymysql", "sqlite3", "django"), True))
    return Agent(lambda: tracer.trace("job"), lambda: getattr(tracer.current_trace_context(), "trace_id", 0), resources.__str__)


def newrelic():
    os.environ.update(NEW_RELIC_DEVELOPER_MODE="true", NEW_RELIC_HOST="127.0.0.1", NEW_RELIC_PORT="9", NEW_RELIC_APP_NAME="test")
    from newrelic import agent

    settings = agent.global_settings()
    for name in vars(settings.utilization):
        if name.startswith("detect_"):
            setattr(settings.utilization, name, False)
    settings.package_reporting.enabled = False
    agent.initialize()
    application = agent.register_application(timeout=60)
    statements = []

    def record(create_node, span, *_):
        statements.append(span.sql)
        return create_node()

    agent.wrap_function_wrapper(agent.DatabaseTrace, "create_node", record)
    return Agent(lambda: agent.BackgroundTask(application, "job"), agent.current_trace_id, statements.__str__)


def elastic():
    import elasticapm

    events = []

    class InMemory(elasticapm.Client):
        def queue(self, event_type, data, flush=False):
            events.append(data)

    options = {"central_config": False, "cloud_provider": "none", "metrics_interval": "0s", "span_compression_enabled": False}
    client = InMemory(service_name="test", server_url=f"http://{NOWHERE}", server_version=(8, 0, 0), disable_send=True, **options)
    elasticapm.instrument()

    @contextlib.contextmanager
    def trace():
        client.begin_transaction("job")
        yield
        client.end_transaction("job")

    return Agent(trace, elasticapm.get_trace_id, events.__str__)


def start(name):
    return globals()[name]()
