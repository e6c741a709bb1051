//go:build !unix

package coracletest

import "os/exec"

func isolate(*exec.Cmd) {}
