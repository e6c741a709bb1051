// Package testnode runs a node that a test can kill and start again, with the same data and URL.
//
// The test process owns the URL's port and forwards its connections, so no other program can take it during an outage.
package testnode

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
)

// Patience limits each wait. It is generous, because test machines are often overloaded.
const Patience = time.Minute

// supervisor runs its arguments until its input ends, which also happens if the test process is killed.
const supervisor = `"$@" & exec >&- 2>&-; read -r _; kill -9 $!; wait`

var listenAddress = regexp.MustCompile(`serving .* listen=(\S+)`)

// Node is a single-node cluster.
type Node struct {
	// URL stays the same across restarts.
	URL string

	arguments []string
	// address is where the process listens, or nil while there is none.
	address atomic.Pointer[string]
	mu      sync.Mutex
	kill    func()
}

// Start starts a node with additional flags for "coracle serve". It is killed when the test ends.
func Start(t testing.TB, flags ...string) *Node {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	n := &Node{URL: "http://" + listener.Addr().String(), kill: func() {}}
	n.arguments = append([]string{
		"-c", supervisor, "sh", cmp.Or(os.Getenv("CORACLE_BIN"), "coracle"), "serve", "--data", t.TempDir(),
		"--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0",
	}, flags...)

	go n.forwardAll(listener)
	t.Cleanup(func() {
		listener.Close()
		n.Kill()
	})

	if err := n.Restart(); err != nil {
		t.Fatal(err)
	}
	return n
}

// Connect returns a silent client with the given settings, which is closed when the test ends.
func (n *Node) Connect(t testing.TB, config coracle.Config) *coracle.Client {
	t.Helper()
	config.URLs, config.Logger = []string{n.URL}, cmp.Or(config.Logger, slog.New(slog.DiscardHandler))
	client, err := coracle.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// Kill ends the process with SIGKILL.
func (n *Node) Kill() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.kill()
}

// Restart kills the process if there is one, and returns when a new one is listening.
func (n *Node) Restart() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.kill()

	command := exec.Command("sh", n.arguments...)
	command.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "CORACLE_") })
	input, inputErr := command.StdinPipe()
	log, logErr := command.StderrPipe()
	if err := errors.Join(inputErr, logErr); err != nil {
		return err
	}
	if err := command.Start(); err != nil {
		return err
	}

	n.kill = sync.OnceFunc(func() {
		n.address.Store(nil)
		input.Close()
		_ = command.Wait()
	})

	defer time.AfterFunc(Patience, func() { input.Close() }).Stop()
	var seen []string
	for lines := bufio.NewScanner(log); lines.Scan(); seen = append(seen, lines.Text()) {
		if match := listenAddress.FindStringSubmatch(lines.Text()); match != nil {
			n.address.Store(&match[1])
			go io.Copy(io.Discard, log)
			return nil
		}
	}
	return fmt.Errorf("the server in CORACLE_BIN did not start:\n%s", strings.Join(seen, "\n"))
}

func (n *Node) forwardAll(listener net.Listener) {
	for {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		go n.forward(client)
	}
}

func (n *Node) forward(client net.Conn) {
	defer client.Close()
	address := n.address.Load()
	if address == nil {
		return
	}
	server, err := net.Dial("tcp", *address)
	if err != nil {
		return
	}
	go func() {
		defer server.Close()
		_, _ = io.Copy(server, client)
	}()
	_, _ = io.Copy(client, server)
}

// Eventually fails the test unless the condition becomes true within [Patience].
func Eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(Patience); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain until %s", what)
		}
	}
}
