package nodes

import "syscall"

// A test that runs out of time panics, and no cleanup runs.
func tether() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
