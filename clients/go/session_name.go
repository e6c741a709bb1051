package coracle

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"unicode"
)

// defaultSessionName returns "PROGRAM@HOST/PID". Other clients can read it, so it has no arguments and no lock names.
var defaultSessionName = sync.OnceValue(func() string {
	program := "go"
	if len(os.Args) > 0 {
		program = filepath.Base(os.Args[0])
	}

	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}

	return strings.Map(printable, fmt.Sprintf("%.32s@%.64s/%d", program, host, os.Getpid()))
})

func printable(r rune) rune {
	if unicode.IsControl(r) {
		return '?'
	}
	return r
}
