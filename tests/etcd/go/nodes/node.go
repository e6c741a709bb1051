// Package nodes runs Coracle and etcd as processes on loopback, for as long as a test lasts.
//
// CORACLE_BIN is the Coracle binary, and CORACLE_ETCD_BIN the directory with etcd and etcdctl. With CORACLE_SUBJECT=etcd, real etcd
// replaces Coracle, so any failure is a bug in the test.
package nodes

import (
	"context"
	"crypto/tls"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// Node is one server.
type Node struct {
	Name string
	// Address is HOST:PORT for clients.
	Address string
	// EtcdAddress is the value of --etcd-listen.
	EtcdAddress string

	t       testing.TB
	peer    string
	tls     *tls.Config
	folder  string
	command []string
	process *exec.Cmd
}

// SubjectIsEtcd reports whether real etcd replaces Coracle.
func SubjectIsEtcd() bool { return os.Getenv("CORACLE_SUBJECT") == "etcd" }

// Tool is the path of one of etcd's programs.
func Tool(t testing.TB, name string) string {
	return filepath.Join(variable(t, "CORACLE_ETCD_BIN"), name)
}

func variable(t testing.TB, name string) string {
	value := os.Getenv(name)
	if value == "" {
		t.Fatalf("%s is not set: tests/etcd/go/run sets it", name)
	}
	return value
}

// URL is where clients connect.
func (n *Node) URL() string { return n.scheme() + n.Address }

func (n *Node) scheme() string {
	if n.tls != nil {
		return "https://"
	}
	return "http://"
}

// Start starts the process with its existing data.
func (n *Node) Start() {
	n.t.Helper()
	log, err := os.OpenFile(filepath.Join(n.folder, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	Must(n.t, err)
	defer log.Close()
	process := Command(context.Background(), n.command[0], n.command[1:]...)
	process.Stdout, process.Stderr = log, log
	Must(n.t, process.Start())
	n.process = process
}

// Kill kills the process with SIGKILL.
func (n *Node) Kill() {
	if n.Runs() {
		_ = n.process.Process.Kill()
		_ = n.process.Wait()
		n.process = nil
	}
}

// Stop shuts the process down gracefully.
func (n *Node) Stop() {
	n.Signal(syscall.SIGTERM)
	_ = n.process.Wait()
	n.process = nil
}

// Signal sends a signal to the running process.
func (n *Node) Signal(signal os.Signal) { Must(n.t, n.process.Process.Signal(signal)) }

// Runs reports whether the node was started and not killed.
func (n *Node) Runs() bool { return n.process != nil }

// Client returns a client of only this node.
func (n *Node) Client() *clientv3.Client { return connect(n.t, n.tls, n.URL()) }

func (n *Node) end() {
	n.Kill()
	if log, err := os.ReadFile(filepath.Join(n.folder, "log")); err == nil && n.t.Failed() {
		lines := strings.Split(strings.TrimSpace(string(log)), "\n")
		n.t.Logf("the end of the log of %s:\n%s", n.Name, strings.Join(lines[max(0, len(lines)-8):], "\n"))
	}
}

func connect(t testing.TB, secure *tls.Config, endpoints ...string) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: secure, Logger: zap.NewNop()})
	Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// Command creates a process that takes no settings from the test's environment and does not outlive the test.
func Command(ctx context.Context, program string, arguments ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, program, arguments...)
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "RUST_BACKTRACE=1"}
	command.SysProcAttr = tether()
	return command
}
