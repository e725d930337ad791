"""The views of a fenced service. Name this module in ROOT_URLCONF."""

import json

import orders
from django.db import connection, transaction
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt

from palisade_locks.fence import Sequencer
from palisade_locks.web import Verifier

verifier = Verifier(orders.client, orders.fence)


@verifier.django
def claim(request: HttpRequest, held: Sequencer) -> HttpResponse:
    orders.fence.claim(connection, held)
    return HttpResponse()


@verifier.django
def append(request: HttpRequest, held: Sequencer) -> HttpResponse:
    with transaction.atomic(), connection.cursor() as cursor:
        orders.fence.admit(connection, held)
        cursor.execute("INSERT INTO orders VALUES (%s)", [json.loads(request.body)["line"]])
    return HttpResponse()


urlpatterns = [
    path("claim", csrf_exempt(claim)),
    path("orders", csrf_exempt(append)),
    path("all", lambda request: JsonResponse(orders.read(), safe=False)),
]
