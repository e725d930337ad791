"""Passes the attachments of a block on to the threads and processes that do its work."""

import asyncio
import functools
import inspect
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Executor, Future, ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing.pool import Pool, ThreadPool
from multiprocessing.process import BaseProcess
from types import MethodType
from typing import Any

from . import _patches
from ._attachment import Attachment, Worker
from ._context import current, installing, run_for_task, run_with
from ._parent import for_process

# joblib has a copy of this module.
LOKY = "loky.process_executor"


def reach_workers() -> None:
    with installing:
        _pass_on_to_threads()
        _pass_on_to_processes()
        _pass_on_to_callbacks()


def _dispatched() -> tuple[Attachment, ...]:
    return tuple(each.for_worker(Worker.DISPATCHED) for each in current())


def _bound(work: Callable[..., Any]) -> Callable[..., Any]:
    """Returns a function that runs with the caller's attachments in any thread."""
    return functools.partial(run_with, attachments, work) if (attachments := _dispatched()) else work


@functools.cache
def _pass_on_to_threads() -> None:
    """Python starts a thread with an empty context, so its writes would skip the check."""
    start = threading.Thread.start
    submit: Any = ThreadPoolExecutor.submit

    @functools.wraps(start)
    def start_attached(thread: threading.Thread) -> None:
        if attachments := current():
            if thread.daemon:
                attachments = tuple(each.for_worker(Worker.DAEMON) for each in attachments)
            run = thread.run
            # Sentry unbinds this method, and calls its function with the thread.
            _patches.THREAD.install(thread, "run", MethodType(lambda _: run_with(attachments, run), thread))
        start(thread)

    @functools.wraps(submit)
    def submit_attached(executor: ThreadPoolExecutor, work: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        if asyncio._get_running_loop():
            work = functools.partial(run_for_task, work)
        # A thread that the executor starts now will also serve other callers.
        return run_with((), submit, executor, _bound(work), *arguments, **named)

    _patches.THREAD.install(threading.Thread, "start", start_attached)
    _patches.THREAD_EXECUTOR.install(ThreadPoolExecutor, "submit", submit_attached)


@functools.cache
def _pass_on_to_processes() -> None:
    start = BaseProcess.start

    @functools.wraps(start)
    def start_attached(process: BaseProcess) -> None:
        if not current():
            start(process)
        elif _is_worker(process):
            # It will also serve other callers. Each task brings its own holds.
            run_with((), start, process)
        else:
            _patches.PROCESS.install(process, "run", for_process(process.run))
            try:
                start(process)
            finally:
                del vars(process)["run"]

    _patches.PROCESS.install(BaseProcess, "start", start_attached)
    _pass_on_to_tasks(_patches.PROCESS_EXECUTOR, ProcessPoolExecutor)
    for kind in Executor.__subclasses__():
        _follow_loky(kind)
    # A library may import joblib only inside the block.
    _patches.EXECUTOR.install(Executor, "__init_subclass__", classmethod(_note_subclass))
    for name in _patches.POOL.names.split():
        _pass_on_to_pool(name)


def _note_subclass(kind: Any, /, **options: Any) -> None:
    super(Executor, kind).__init_subclass__(**options)
    _follow_loky(kind)


def _follow_loky(kind: type) -> None:
    if kind.__module__.endswith(LOKY):
        _pass_on_to_tasks(_patches.LOKY_EXECUTOR, kind)


def _is_worker(process: BaseProcess) -> bool:
    target = getattr(process, "_target", None)
    name = getattr(target, "__name__", "")
    return name == "_process_worker" or (name, getattr(target, "__module__", "")) == ("worker", Pool.__module__)


@functools.cache
def _pass_on_to_tasks(patch: _patches.Patch, kind: Any) -> None:
    submit = kind.submit

    @functools.wraps(submit)
    def submit_attached(executor: object, work: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        return run_with((), submit, executor, for_process(work), *arguments, **named)

    patch.install(kind, "submit", submit_attached)


def _pass_on_to_pool(name: str) -> None:
    original = getattr(Pool, name)
    signature = inspect.signature(original)

    @functools.wraps(original)
    def call(pool: Pool, /, *arguments: Any, **named: Any) -> Any:
        if not current():
            return original(pool, *arguments, **named)
        bound = signature.bind(pool, *arguments, **named)
        given = bound.arguments
        given["func"] = (_bound if isinstance(pool, ThreadPool) else for_process)(given["func"])
        # The pool's own threads run the callbacks, and read the input of `imap`.
        given |= {key: _bound(given[key]) for key in ("callback", "error_callback") if given.get(key)}
        if name.startswith("imap"):
            given["iterable"] = _items(_dispatched(), given["iterable"])
        return original(*bound.args, **bound.kwargs)

    _patches.POOL.install(Pool, name, call)


def _items(attachments: tuple[Attachment, ...], iterable: Iterable[object]) -> Iterator[object]:
    items = run_with(attachments, iter, iterable)
    end = object()
    while (item := run_with(attachments, next, items, end)) is not end:
        yield item


@functools.cache
def _pass_on_to_callbacks() -> None:
    """A thread of the executor runs them. joblib submits most of its tasks there."""
    add = Future.add_done_callback

    @functools.wraps(add)
    def add_attached(future: Future[Any], fn: Callable[..., Any]) -> None:
        add(future, _bound(fn))

    _patches.FUTURE.install(Future, "add_done_callback", add_attached)
