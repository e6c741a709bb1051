package nodes

import (
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
)

// Reserve reserves an address for this test, using the scheme of tests/support/src/ports.rs. The port is below the ephemeral
// range, and belongs to the process that has locked its file.
func Reserve(t testing.TB) string {
	folder := filepath.Join(os.TempDir(), "coracle-test-ports")
	Must(t, os.MkdirAll(folder, 0o777))
	for range 1000 {
		port := strconv.Itoa(20_000 + rand.IntN(10_000))
		file, err := os.OpenFile(filepath.Join(folder, port), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o666)
		Must(t, err)
		if syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil && free("127.0.0.1:"+port) {
			t.Cleanup(func() { _ = file.Close() })
			return "127.0.0.1:" + port
		}
		_ = file.Close()
	}
	t.Fatal("no free port")
	return ""
}

func free(address string) bool {
	// A process that is forked meanwhile would keep the port for a moment.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	listener, err := net.Listen("tcp", address)
	return err == nil && listener.Close() == nil
}
