package main

import (
	"context"
	"errors"
	"sync"
	"time"

	"palisade.example/palisade"
)

var (
	errJob = errors.New("the job has failed")
	// jobs maps the ID of a once command to the channel on which its job waits for the finish command.
	jobs sync.Map
)

// A waitContext can only end before the job begins. The suite's timeouts and cancels concern the wait, but those of Go the job too.
type waitContext struct {
	context.Context
	decision sync.Once
	done     chan struct{}
	err      error
}

func (w *waitContext) Done() <-chan struct{} { return w.done }

func (w *waitContext) Err() error {
	select {
	case <-w.done:
		return w.err
	default:
		return nil
	}
}

func (w *waitContext) endWith(ctx context.Context) {
	<-ctx.Done()
	w.decision.Do(func() {
		w.err = ctx.Err()
		close(w.done)
	})
}

func once(ctx context.Context, c command) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if c.Timeout != nil {
		ctx, cancel = context.WithTimeout(ctx, *c.Timeout*time.Millisecond)
		defer cancel()
	}
	waiting := &waitContext{Context: ctx, done: make(chan struct{})}
	go waiting.endWith(ctx)
	// The result answers the finish command if the job has run.
	last := c
	ran, err := client.Once(waiting, c.Name, c.Key, func(ctx context.Context, run *palisade.Run) error {
		waiting.decision.Do(func() {})
		if err := waiting.Err(); err != nil {
			return err
		}
		if last = awaitFinish(ctx, c, run); last.Fail {
			return errJob
		}
		return nil
	}, optionsOf(c)...)
	answer(last, message{"ran": ran}, err)
}

func awaitFinish(ctx context.Context, c command, run *palisade.Run) command {
	finish := make(chan command, 1)
	jobs.Store(c.ID, finish)
	locks.Store(c.ID, run)
	answer(c, message{"ran": true, "token": run.Token(), "idempotency_key": run.IdempotencyKey()}, nil)
	select {
	case last := <-finish:
		return last
	case <-ctx.Done():
		printJSON(message{"event": "lost", "lock": c.ID})
		return <-finish
	}
}
