//go:build !linux

package palisade

import "time"

// overallTime reads the wall clock, which also counts the time in which the machine is suspended.
func overallTime() time.Duration { return time.Duration(time.Now().UnixNano()) }
