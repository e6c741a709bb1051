//go:build unix

package coracletest

import (
	"os/exec"
	"syscall"
)

// isolate gives the node its own process group, so that it outlasts a Ctrl-C and the test can still clean up.
func isolate(command *exec.Cmd) { command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} }
