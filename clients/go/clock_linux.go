package palisade

import (
	"syscall"
	"time"
	"unsafe"
)

// overallTime reads the boot clock, which also counts the time in which the machine is suspended.
func overallTime() time.Duration {
	const clockBoottime = 7
	var read syscall.Timespec
	_, _, failure := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&read)), 0)
	if failure != 0 {
		return time.Duration(time.Now().UnixNano())
	}
	return time.Duration(read.Nano())
}
