"""Verifies the sequencers of requests to Flask, FastAPI and Django views. This module needs the package `cryptography`.

A decorated view gets the verified sequencer as its argument `held`. The sequencer only proves that the cluster granted its token
at some time. So the view must pass `held` to the fence when it writes. If the view raises a `FenceError`, the caller gets a JSON
error response (a problem document of RFC 9457).
"""

import contextlib
import functools
import inspect
import json
from collections.abc import Callable, Iterator
from typing import Any, cast

from ._client import AsyncClient, Client
from ._clock import monotonic
from ._engine import engine, prepare_for_fork
from ._keys import Keys, Unverified
from ._log import log
from ._nodes import CALLER_SECONDS
from .fence import Fence, FenceError, Sequencer

__all__ = ["HEADER", "Verifier"]

HEADER = "Palisade-Sequencer"

View = Callable[..., Any]
ReadHeader = Callable[[tuple[Any, ...], dict[str, Any]], str | None]
Respond = Callable[[str, int, dict[str, str]], Any]


class Verifier:
    """Accepts sequencers for the cluster, locks and slots of `fence`. It uses `client` only to fetch the public keys."""

    def __init__(self, client: Client | AsyncClient, fence: Fence) -> None:
        self._keys, self._fence = Keys(client._nodes), fence

    def verify(self, text: str | None) -> Sequencer:
        """Verifies the value of the header, or raises a `FenceError`. Use it with other frameworks and with queues."""
        with self._counting_errors():
            unverified = Unverified.parse(text)
            if self._keys.is_refresh_due(unverified):
                engine().submit(self._keys.refresh(unverified)).wait(monotonic() + CALLER_SECONDS)
                prepare_for_fork()
            return self._accept(unverified)

    async def verify_async(self, text: str | None) -> Sequencer:
        """Works like `verify`, but doesn't block the event loop while it fetches keys."""
        with self._counting_errors():
            unverified = Unverified.parse(text)
            if self._keys.is_refresh_due(unverified):
                await engine().submit(self._keys.refresh(unverified)).wait_async(monotonic() + CALLER_SECONDS)
                prepare_for_fork()
            return self._accept(unverified)

    def flask(self, view: View) -> View:
        """Decorates a Flask view. Put it below the decorator with the route."""
        from flask import Response, request

        return self._wrap(view, lambda *_: request.headers.get(HEADER), Response)

    def django(self, view: View) -> View:
        """Decorates a Django view."""
        from django.http import HttpResponse

        def respond(body: str, status: int, headers: dict[str, str]) -> Any:
            return HttpResponse(body, status=status, headers=headers)

        return self._wrap(view, lambda arguments, _: arguments[0].headers.get(HEADER), respond)

    def fastapi(self, view: View) -> View:
        """Decorates a FastAPI path operation. Put it below the decorator with the route."""
        from fastapi import Depends, Request, Response

        async def read_header(request: Request) -> str | None:
            values = request.headers.getlist(HEADER)
            return ",".join(values) if values else None

        wrapper: Any = self._wrap(view, lambda _, named: named["held"], Response)
        # FastAPI fills the arguments from the signature. It passes the header as `held`, and the wrapper replaces it.
        signature = inspect.signature(view, eval_str=True)
        others = [parameter for parameter in signature.parameters.values() if parameter.name != "held"]
        held = inspect.Parameter("held", inspect.Parameter.KEYWORD_ONLY, default=Depends(read_header))
        wrapper.__signature__ = signature.replace(parameters=[*others, held])
        return cast(View, wrapper)

    def _accept(self, unverified: Unverified) -> Sequencer:
        held = unverified.verify(self._keys.by_id)
        self._fence._check_scope(held)
        return held

    @contextlib.contextmanager
    def _counting_errors(self) -> Iterator[None]:
        try:
            yield
        except FenceError as error:
            self._fence._count(error.name)
            raise

    def _wrap(self, view: View, read_header: ReadHeader, respond: Respond) -> View:
        def verified(*arguments: Any, **named: Any) -> Any:
            try:
                named["held"] = self.verify(read_header(arguments, named))
                return view(*arguments, **named)
            except FenceError as error:
                return _reject(error, respond)

        async def verified_async(*arguments: Any, **named: Any) -> Any:
            try:
                named["held"] = await self.verify_async(read_header(arguments, named))
                return await view(*arguments, **named)
            except FenceError as error:
                return _reject(error, respond)

        return functools.wraps(view)(verified_async if inspect.iscoroutinefunction(view) else verified)


def _reject(error: FenceError, respond: Respond) -> Any:
    headers = {"Content-Type": "application/problem+json"}
    if error.status == 401:
        headers["WWW-Authenticate"] = HEADER
    if error.status >= 500:
        log.error("%s", error)
    return respond(json.dumps(error.problem()), error.status, headers)
