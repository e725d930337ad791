package main

import (
	"context"
	"time"

	"palisade.example/palisade"
)

type requestedLock struct {
	Name   string
	Shared bool
}

func lockAll(ctx context.Context, c command) (message, error) {
	acquire := client.LockAll
	if c.Timeout != nil && *c.Timeout == 0 {
		acquire = client.TryLockAll
	} else if c.Timeout != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, *c.Timeout*time.Millisecond)
		defer cancel()
	}
	var exclusive, shared []string
	for _, each := range c.Locks {
		if each.Shared {
			shared = append(shared, each.Name)
		} else {
			exclusive = append(exclusive, each.Name)
		}
	}
	set, err := acquire(ctx, exclusive, append(optionsOf(c), palisade.SharedLocks(shared...))...)
	if err != nil {
		return nil, err
	}
	keep(c, set)
	var granted []message
	for _, each := range c.Locks {
		held := set.Lock(each.Name)
		granted = append(granted, message{"name": held.Name(), "token": held.Token(), "sequencer": held.Sequencer()})
	}
	return message{"locks": granted}, nil
}
