// Package examples runs each example program against its own node.
package examples

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"coracle.invalid/client/coracletest"
)

func TestEveryExampleSucceeds(t *testing.T) {
	binaries := t.TempDir()
	if output, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", binaries, "./...").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	sources, _ := filepath.Glob("*/main.go")
	if len(sources) == 0 {
		t.Fatal("there are no examples")
	}
	for _, source := range sources {
		name := filepath.Dir(source)
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			example := exec.CommandContext(ctx, filepath.Join(binaries, name))
			example.Env = append(os.Environ(), "CORACLE_URL="+coracletest.Start(t).URL)
			if output, err := example.CombinedOutput(); err != nil || len(output) == 0 {
				t.Fatalf("%v\n%s", err, output)
			}
		})
	}
}
