//go:build !linux

package nodes

import "syscall"

func tether() *syscall.SysProcAttr { return nil }
