"""A fenced service. Run it with `uvicorn with_fastapi:app --port 8080`."""

from typing import Annotated

import orders
from fastapi import Body, FastAPI

from palisade_locks.fence import Sequencer
from palisade_locks.web import Verifier

app, verifier = FastAPI(), Verifier(orders.client, orders.fence)


@app.post("/claim")
@verifier.fastapi
def claim(held: Sequencer) -> None:
    orders.claim(held)


@app.post("/orders")
@verifier.fastapi
def append(held: Sequencer, line: Annotated[str, Body(embed=True)]) -> None:
    orders.append_in_turn(held, line)


@app.get("/all")
def read() -> list[str]:
    return orders.read()
