// The actor lets the conformance suite control the Go client. It reads one JSON command per line from stdin, and prints each
// answer as a line of JSON. docs/internals/conformance.md describes the commands.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"palisade.example/palisade"
)

// A command is one line of input. Of and Lock are IDs of earlier lock commands. The durations hold milliseconds, despite their
// type.
type command struct {
	ID, Of, Lock                     int
	Do, Context, Name, Metadata, Key string
	Capacity                         *int
	HoldMax                          *time.Duration `json:"hold_max_ms"`
	Shared, Fail                     bool
	TTL                              time.Duration  `json:"ttl_ms"`
	Timeout                          *time.Duration `json:"timeout_ms"`
	LockDelay                        *time.Duration `json:"lock_delay_ms"`
	Request                          checkRequest
	File                             string
	Locks                            []requestedLock
	Workers                          int
	Duration                         time.Duration `json:"duration_ms"`
}

type checkRequest struct {
	Sequencer, Lock, Mode string
	Slot                  *int
	Capacity              *int
	Token                 *int64
}

type message map[string]any

var (
	client *palisade.Client
	// locks maps the ID of a lock command to its *palisade.Lock, that of lock_all to its *palisade.LockSet, and that of once to
	// its *palisade.Run.
	locks sync.Map
)

func main() {
	cancels := map[int]context.CancelFunc{}
	for input := json.NewDecoder(os.Stdin); ; {
		var c command
		if input.Decode(&c) != nil {
			return
		}
		switch c.Do {
		case "connect":
			var err error
			client, err = palisade.Connect(palisade.Config{Context: c.Context, TTL: c.TTL * time.Millisecond})
			answer(c, message{}, err)
		case "cancel":
			cancels[c.Of]()
			answer(c, message{}, nil)
		case "finish":
			running, _ := jobs.Load(c.Lock)
			running.(chan command) <- c
		default:
			ctx, cancel := context.WithCancel(context.Background())
			cancels[c.ID] = cancel
			go func() {
				if c.Do == "once" {
					once(ctx, c)
					return
				}
				result, err := perform(ctx, c)
				answer(c, result, err)
			}()
		}
	}
}

func perform(ctx context.Context, c command) (message, error) {
	held, _ := locks.Load(c.Lock)
	if set, isSet := held.(*palisade.LockSet); isSet && c.Name != "" {
		held = set.Lock(c.Name)
	}
	switch c.Do {
	case "lock":
		return lock(ctx, c)
	case "lock_all":
		return lockAll(ctx, c)
	case "observe":
		return nil, client.Observe(ctx, c.Name, func(holder *palisade.Holder) {
			printJSON(message{"event": "holder", "observer": c.ID, "holder": holder})
		})
	case "check":
		return message{}, held.(interface{ Err() error }).Err()
	case "unlock":
		return message{}, held.(interface{ Unlock() error }).Unlock()
	case "sequencer":
		return message{"sequencer": held.(*palisade.Lock).Sequencer()}, nil
	case "check_sequencer":
		if c.Timeout != nil {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, *c.Timeout*time.Millisecond)
			defer cancel()
		}
		return checkSequencer(ctx, c.Request)
	case "flood":
		return flood(c)
	case "holder":
		holder, err := client.Holder(ctx, c.Name)
		return message{"holder": holder}, err
	}
	return nil, fmt.Errorf("the command %q is unknown", c.Do)
}

func checkSequencer(ctx context.Context, request checkRequest) (message, error) {
	var expected []palisade.Expectation
	if request.Capacity != nil {
		expected = append(expected, palisade.ExpectCapacity(*request.Capacity))
	}
	if request.Token != nil {
		expected = append(expected, palisade.ExpectToken(*request.Token))
	}
	if request.Slot != nil {
		expected = append(expected, palisade.ExpectSlot(*request.Slot))
	}
	switch request.Mode {
	case "exclusive":
		expected = append(expected, palisade.ExpectExclusive())
	case "shared":
		expected = append(expected, palisade.ExpectShared())
	}
	result, err := client.Check(ctx, request.Sequencer, request.Lock, expected...)
	return message{"current": result.IsCurrent(), "state": result.State, "token": result.Token, "slot": result.Slot}, err
}

func optionsOf(c command) []palisade.Option {
	options := []palisade.Option{palisade.Metadata(c.Metadata)}
	if c.Capacity != nil {
		options = append(options, palisade.Capacity(*c.Capacity))
	}
	if c.Shared {
		options = append(options, palisade.Shared())
	}
	if c.LockDelay != nil {
		options = append(options, palisade.LockDelay(*c.LockDelay*time.Millisecond))
	}
	if c.HoldMax != nil {
		options = append(options, palisade.HoldMax(*c.HoldMax*time.Millisecond))
	}
	return options
}

func lock(ctx context.Context, c command) (message, error) {
	acquire := client.Lock
	if c.Timeout != nil && *c.Timeout == 0 {
		acquire = client.TryLock
	} else if c.Timeout != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, *c.Timeout*time.Millisecond)
		defer cancel()
	}
	held, err := acquire(ctx, c.Name, optionsOf(c)...)
	if err != nil {
		return nil, err
	}
	keep(c, held)
	return message{"token": held.Token(), "slot": held.Slot(), "sequencer": held.Sequencer()}, nil
}

// A holding is a *palisade.Lock or a *palisade.LockSet.
type holding interface {
	Context(context.Context) context.Context
	Err() error
}

// keep stores the result of a command for later commands, and reports its loss.
func keep(c command, held holding) {
	locks.Store(c.ID, held)
	go func() {
		<-held.Context(context.Background()).Done()
		if errors.Is(held.Err(), palisade.ErrLost) {
			printJSON(message{"event": "lost", "lock": c.ID})
		}
	}()
}

func answer(c command, result message, err error) {
	if err != nil {
		printJSON(message{"id": c.ID, "error": classify(err), "message": err.Error()})
		return
	}
	result["id"], result["ok"] = c.ID, true
	printJSON(result)
}

func classify(err error) string {
	var named *palisade.Error
	switch {
	case errors.Is(err, palisade.ErrHeld), errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	case errors.Is(err, palisade.ErrLost), errors.Is(err, palisade.ErrUnlocked):
		return "lost"
	case errors.Is(err, context.Canceled):
		return "canceled"
	case errors.Is(err, errJob):
		return "failed"
	case errors.As(err, &named):
		return named.Name
	}
	return "unknown"
}

func printJSON(line message) {
	if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
		panic(err)
	}
}
