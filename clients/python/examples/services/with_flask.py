"""A fenced service. Run it with `flask --app with_flask run --port 8080`."""

import orders
from flask import Flask, request

from palisade_locks.fence import Sequencer
from palisade_locks.web import Verifier

app, verifier = Flask(__name__), Verifier(orders.client, orders.fence)


@app.post("/claim")
@verifier.flask
def claim(held: Sequencer) -> str:
    orders.claim(held)
    return "claimed"


@app.post("/orders")
@verifier.flask
def append(held: Sequencer) -> str:
    orders.append_in_turn(held, request.get_json()["line"])
    return "written"


@app.get("/all")
def read() -> list[str]:
    return orders.read()
