// Package programs runs etcdctl and the Go client against three nodes, whose leader is killed in between.
package programs

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"coracle/tests/etcd/nodes"
)

var must = nodes.Must

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %#v, want %#v", got, want)
	}
}

func contains(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Fatalf("got %q, want %q in it", got, want)
	}
}

// within returns a context with a deadline, for calls that would otherwise wait forever.
func within(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 3*nodes.Patience)
	t.Cleanup(cancel)
	return ctx
}

// etcdctl is the program with its endpoints.
type etcdctl struct {
	t     *testing.T
	flags []string
}

func etcdctlAt(t *testing.T, urls ...string) etcdctl {
	return etcdctl{t, []string{"--endpoints", strings.Join(urls, ","), "--dial-timeout", "30s", "--command-timeout", "30s"}}
}

func (e etcdctl) command(line string) *exec.Cmd {
	return nodes.Command(within(e.t), nodes.Tool(e.t, "etcdctl"), slices.Concat(e.flags, strings.Fields(line))...)
}

func (e etcdctl) fed(line, input string) string {
	e.t.Helper()
	command, complaints := e.command(line), new(strings.Builder)
	command.Stdin, command.Stderr = strings.NewReader(input), complaints
	said, err := command.Output()
	if err != nil {
		e.t.Fatalf("etcdctl %s: %v\n%s%s", line, err, said, complaints)
	}
	return strings.TrimSpace(string(said))
}

func (e etcdctl) run(line string) string {
	e.t.Helper()
	return e.fed(line, "")
}

func (e etcdctl) json(line string, into any) {
	e.t.Helper()
	must(e.t, json.Unmarshal([]byte(e.run(line+" -w json")), into))
}

func (e etcdctl) fails(line, reason string) {
	e.t.Helper()
	said, err := e.command(line).CombinedOutput()
	if err == nil {
		e.t.Fatalf("etcdctl %s does not fail: %s", line, said)
	}
	contains(e.t, string(said), reason)
}

func (e etcdctl) revision() int64 {
	var got struct{ Header struct{ Revision int64 } }
	e.json("get x", &got)
	return got.Header.Revision
}

func (e etcdctl) awaitKeys(prefix string, count int) {
	e.t.Helper()
	nodes.Until(e.t, fmt.Sprint(count, " keys are in ", prefix), func(context.Context) error {
		if keys := strings.Fields(e.run("get --keys-only --prefix " + prefix)); len(keys) != count {
			return fmt.Errorf("there are %v", keys)
		}
		return nil
	})
}

// running is a long-running etcdctl process.
type running struct {
	t       *testing.T
	process *os.Process
	lines   chan string
}

func (e etcdctl) start(line string) running {
	command := e.command(line)
	out, err := command.StdoutPipe()
	must(e.t, err)
	must(e.t, command.Start())
	r := running{e.t, command.Process, make(chan string, 1000)}
	go func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			r.lines <- lines.Text()
		}
		_ = command.Wait()
		close(r.lines)
	}()
	return r
}

func (r running) next(count int) string {
	r.t.Helper()
	var lines []string
	for range count {
		lines = append(lines, nodes.Next(r.t, "a line of etcdctl", r.lines))
	}
	return strings.Join(lines, " ")
}

func (r running) interrupt() { must(r.t, r.process.Signal(os.Interrupt)) }
