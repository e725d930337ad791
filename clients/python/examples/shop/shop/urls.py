from billing import views
from django.urls import path

urlpatterns = [
    path("orders", views.add_order),
    path("invoices", views.count_invoices),
]
