package clock

import (
	"syscall"
	"time"
	"unsafe"
)

var _, hasBootTime = bootTime()

func elapsed() time.Duration {
	if !hasBootTime {
		return portableElapsed()
	}
	now, _ := bootTime()
	return now
}

// bootTime reads CLOCK_BOOTTIME, which counts suspend and ignores changes to the system time.
func bootTime() (time.Duration, bool) {
	const clockBootTime = 7
	var now syscall.Timespec
	_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBootTime, uintptr(unsafe.Pointer(&now)), 0)
	return time.Duration(now.Nano()), errno == 0
}
