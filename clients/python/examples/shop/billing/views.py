from django.http import HttpRequest, HttpResponse
from django.views.decorators.http import require_GET, require_POST

from .models import Invoice, Order


@require_POST
def add_order(request: HttpRequest) -> HttpResponse:
    if "item" not in request.POST:
        return HttpResponse("the field item is missing", status=400)
    order = Order.objects.create(item=request.POST["item"])
    return HttpResponse(order.pk, status=201)


@require_GET
def count_invoices(request: HttpRequest) -> HttpResponse:
    return HttpResponse(Invoice.objects.count())
