package coracle

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"unicode"
)

// processName omits the program's directory and arguments, because other clients can read it.
var processName = sync.OnceValue(func() string {
	program := "go"
	if len(os.Args) > 0 {
		program = filepath.Base(os.Args[0])
	}

	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	return fmt.Sprintf("%.32s@%.64s/%d", program, host, os.Getpid())
})

// defaultSessionName returns "PROGRAM@HOST/PID PURPOSE". Its 128 characters fit the 512 bytes that servers accept.
func defaultSessionName(purpose string) string {
	name := fmt.Sprintf("%.128s", strings.TrimSpace(processName()+" "+purpose))
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '?'
		}
		return r
	}, name)
}
