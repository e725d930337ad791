package main

import (
	"fmt"
	"log"
	"net/http"
)

func (s shop) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/orders", s.addOrder)
	mux.HandleFunc("/invoices", s.countInvoices)
	return mux
}

func (s shop) addOrder(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		http.Error(w, "use POST", http.StatusMethodNotAllowed)
		return
	}
	if _, err := s.db.ExecContext(r.Context(), "INSERT INTO orders (item) VALUES ($1)", r.FormValue("item")); err != nil {
		fail(w, err)
		return
	}
	w.WriteHeader(http.StatusCreated)
}

func (s shop) countInvoices(w http.ResponseWriter, r *http.Request) {
	var count int
	if err := s.db.QueryRowContext(r.Context(), "SELECT count(*) FROM invoices").Scan(&count); err != nil {
		fail(w, err)
		return
	}
	fmt.Fprint(w, count)
}

func fail(w http.ResponseWriter, err error) {
	log.Print(err)
	http.Error(w, "the database has failed", http.StatusInternalServerError)
}
