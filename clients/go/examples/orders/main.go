// This HTTP service stores orders only for the current holder of the lock "orders". See docs/fence/check/README.md.
//
//	go run ./examples/orders PORT
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"time"

	"palisade.example/palisade"
)

const lock, orderBytesMax, sequencerBytesMax = "orders", 1 << 20, 4096

// The cluster doesn't distinguish malformed text from a forged sequencer.
var sequencerForm = regexp.MustCompile(`^[\w-]+\.[\w-]+\.[\w-]{86}$`)

// A problem is an error response (RFC 9457).
type problem map[string]any

func newProblem(status int, title, detail string) problem {
	kind := "urn:palisade:" + strings.ReplaceAll(strings.ToLower(title), "_", "-")
	return problem{"type": kind, "title": title, "status": status, "detail": detail}
}

func stale(hold palisade.CheckResult, detail string) problem {
	p := newProblem(412, "STALE", detail)
	p["lock"], p["slot"], p["presented"] = lock, hold.Slot, hold.Token
	return p
}

func (p problem) send(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "application/problem+json")
	if p["status"] == 401 {
		w.Header().Set("WWW-Authenticate", "Palisade-Sequencer")
	}
	w.WriteHeader(p["status"].(int))
	json.NewEncoder(w).Encode(p)
}

// The orders and the high-water mark live in memory. With a database, update both in one transaction.
type service struct {
	client *palisade.Client
	mutex  sync.Mutex
	mark   int64
	orders []string
}

// verify returns the hold behind a genuine sequencer for the lock. The hold may have ended.
func (s *service) verify(r *http.Request) (hold palisade.CheckResult, _ problem) {
	texts := r.Header.Values("Palisade-Sequencer")
	if len(texts) == 0 {
		return hold, newProblem(428, "SEQUENCER_REQUIRED", "send your sequencer in the Palisade-Sequencer header")
	}
	if len(texts) > 1 || len(texts[0]) > sequencerBytesMax || !sequencerForm.MatchString(texts[0]) {
		return hold, newProblem(400, "MALFORMED", "the text is not a sequencer; send one sequencer, unchanged")
	}
	hold, err := s.client.Check(r.Context(), texts[0], lock)
	switch hold.State {
	case "current", "superseded", "ended":
		return hold, nil
	case "invalid_signature", "unknown_key":
		return hold, newProblem(401, strings.ToUpper(hold.State), hold.Message)
	case "wrong_lock":
		return hold, newProblem(403, "WRONG_LOCK", hold.Message)
	case "never_granted":
		return hold, newProblem(412, "NOT_HOLDING", hold.Message)
	}
	// A failed call says nothing about the sender.
	log.Printf("could not check a sequencer: %v %s", err, hold.State)
	return hold, newProblem(500, "CANNOT_DECIDE", "could not check the sequencer; retry the request later")
}

// store raises the high-water mark and appends the orders. A claim has no orders, and shared holders may claim too.
func (s *service) store(hold palisade.CheckResult, orders []string) problem {
	if hold.Slot != 0 {
		return newProblem(403, "WRONG_SLOT", "only slot 0 protects the orders")
	}
	if len(orders) > 0 && hold.Mode != "exclusive" {
		return newProblem(403, "WRONG_MODE", "writing needs an exclusive lock")
	}
	// A newer holder may have claimed since the check, so compare the token atomically with the write.
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if hold.Token < s.mark {
		p := stale(hold, "a newer holder has claimed; stop the work")
		p["lowest_accepted"] = s.mark
		return p
	}
	if !hold.IsCurrent() {
		return stale(hold, hold.Message)
	}
	s.mark = hold.Token
	s.orders = append(s.orders, orders...)
	return nil
}

func (s *service) write(w http.ResponseWriter, r *http.Request, success string, orders ...string) {
	hold, rejection := s.verify(r)
	if rejection == nil {
		rejection = s.store(hold, orders)
	}
	if rejection != nil {
		rejection.send(w)
		return
	}
	fmt.Fprintln(w, success)
}

func (s *service) list() string {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return strings.Join(s.orders, "\n")
}

func (s *service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	order, err := io.ReadAll(io.LimitReader(r.Body, orderBytesMax+1))
	switch route := r.Method + " " + r.URL.Path; {
	case err != nil:
		http.Error(w, "the order is incomplete; send it again", http.StatusBadRequest)
	case len(order) > orderBytesMax:
		http.Error(w, "an order must have at most 1 MiB", http.StatusRequestEntityTooLarge)
	case route == "GET /orders":
		fmt.Fprintln(w, s.list())
	case route == "POST /claim":
		s.write(w, r, "claimed")
	case route == "POST /orders" || route == "POST /":
		s.write(w, r, "stored", string(order))
	default:
		http.NotFound(w, r)
	}
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: orders PORT")
	}
	client, err := palisade.Connect(palisade.Config{})
	if err != nil {
		log.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:"+os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("listening")
	server := http.Server{Handler: &service{client: client}, ReadTimeout: 30 * time.Second}
	log.Fatal(server.Serve(listener))
}
