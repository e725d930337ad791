package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

var ctx = context.Background()

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func shopWith(t *testing.T, data string) shop {
	s, err := openShop()
	must(t, err)
	t.Cleanup(func() { s.db.Close() })
	must(t, s.migrate(ctx))
	_, err = s.db.Exec("TRUNCATE orders, invoices;" + data)
	must(t, err)
	return s
}

func expectInvoices(t *testing.T, s shop, want string) {
	t.Helper()
	response := httptest.NewRecorder()
	s.routes().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/invoices", nil))
	if got := response.Body.String(); got != want {
		t.Errorf("got %s invoices, want %s", got, want)
	}
}

func TestHandlerAddsAnOrder(t *testing.T) {
	s := shopWith(t, "")
	request := httptest.NewRequest(http.MethodPost, "/orders", strings.NewReader("item=tea"))
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	s.routes().ServeHTTP(httptest.NewRecorder(), request)
	must(t, s.db.QueryRow("SELECT id FROM orders WHERE item = 'tea'").Scan(new(int)))
}

func TestJobBillsOnlyNewOrders(t *testing.T) {
	s := shopWith(t, "INSERT INTO orders VALUES (1, 'tea'), (2, 'milk'); INSERT INTO invoices (order_id) VALUES (1)")
	must(t, s.bill(ctx))
	expectInvoices(t, s, "2")
}

func TestSecondRunBillsNothing(t *testing.T) {
	s := shopWith(t, "INSERT INTO orders VALUES (1, 'tea')")
	must(t, s.bill(ctx))
	must(t, s.bill(ctx))
	expectInvoices(t, s, "1")
}
