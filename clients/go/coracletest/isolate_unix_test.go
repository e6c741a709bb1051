//go:build unix

package coracletest

import (
	"syscall"
	"testing"
)

func TestTheNodeHasItsOwnProcessGroup(t *testing.T) {
	pid := Start(t).command.Process.Pid
	if group, err := syscall.Getpgid(pid); err != nil || group != pid {
		t.Fatalf("the node %d is in the process group %d: %v", pid, group, err)
	}
}
