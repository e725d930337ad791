//go:build go1.20

package palisade

import "context"

// withCancelCause wraps context.WithCancelCause, which exists since Go 1.20. cause_go119.go has the fallback for Go 1.19.
func withCancelCause(parent context.Context) (context.Context, func(error)) {
	return context.WithCancelCause(parent)
}
