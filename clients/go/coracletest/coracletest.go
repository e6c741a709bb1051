// Package coracletest starts real Coracle nodes for tests.
//
//	func TestDeploy(t *testing.T) {
//		client := coracletest.Start(t).Client
//		...
//	}
//
// The server is the program that CORACLE_BIN names, or else coracle in PATH. A node needs no Docker, uses a free
// loopback port and a temporary directory, and stops by itself if the test process is killed.
package coracletest

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	coracle "coracle.invalid/client"
)

// patience is generous, because test machines are often overloaded.
const patience = time.Minute

// Server is a running node with authentication disabled.
type Server struct {
	// URL is the node's base URL, for CORACLE_URL or coracle.Config.
	URL string
	// Client is connected to the node, and is closed with it.
	Client *coracle.Client

	command *exec.Cmd
	// stdin keeps the node alive. The operating system closes it if this process dies.
	stdin     io.Closer
	log       bytes.Buffer
	closeOnce func() error
}

// Start starts a node that is stopped when the test ends. It fails the test if it cannot.
func Start(t testing.TB) *Server {
	t.Helper()
	server, err := New()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})
	return server
}

// New starts a node outside a test, for example in TestMain. The caller closes it.
func New() (*Server, error) {
	s := &Server{command: exec.Command(cmp.Or(os.Getenv("CORACLE_BIN"), "coracle"), "dev", "--fixture")}
	s.command.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "CORACLE_") })
	s.command.Stderr = &s.log
	isolate(s.command)
	s.command.WaitDelay = time.Second
	s.closeOnce = sync.OnceValue(s.stop)

	var err error
	if s.stdin, err = s.command.StdinPipe(); err != nil {
		return nil, err
	}
	stdout, err := s.command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := s.command.Start(); err != nil {
		return nil, fmt.Errorf("coracletest: cannot start the server; set CORACLE_BIN to its path: %w", err)
	}

	watchdog := time.AfterFunc(patience, s.kill)
	line, err := bufio.NewReader(stdout).ReadBytes('\n')
	watchdog.Stop()
	var ready struct{ URL string }
	if err == nil {
		err = json.Unmarshal(line, &ready)
	}
	if err == nil && ready.URL == "" {
		err = fmt.Errorf("it printed %q", line)
	}

	if err == nil {
		s.URL = ready.URL
		s.Client, err = coracle.New(coracle.Config{URLs: []string{s.URL}})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("coracletest: %s did not report its URL: %w", s.command, err), s.Close())
	}
	return s, nil
}

// Close closes the client, stops the node and removes its data.
func (s *Server) Close() error { return s.closeOnce() }

func (s *Server) stop() (err error) {
	if s.Client != nil {
		err = s.Client.Close()
	}
	s.stdin.Close()
	defer time.AfterFunc(patience, s.kill).Stop()
	if exit := s.command.Wait(); exit != nil {
		err = errors.Join(err, fmt.Errorf("coracletest: the server failed: %w\n%s", exit, s.log.Bytes()))
	}
	return err
}

func (s *Server) kill() { _ = s.command.Process.Kill() }
