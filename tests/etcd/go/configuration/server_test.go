package configuration

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"coracle/tests/etcd/nodes"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// setup is everything that a server is started with. Relative paths are in its own working directory.
type setup struct {
	*credentials
	client, peer, metrics string
	flags, variables      []string
	files                 map[string]string
}

func newSetup(t *testing.T, c *credentials) *setup {
	return &setup{
		credentials: c, client: nodes.Reserve(t), peer: nodes.Reserve(t), metrics: nodes.Reserve(t),
		files: map[string]string{},
	}
}

type server struct {
	*setup
	t      *testing.T
	isEtcd bool
	folder string
	exited chan struct{}
	stop   func()
}

func (s *setup) start(t *testing.T, isEtcd bool) *server {
	folder, exited := t.TempDir(), make(chan struct{})
	for name, text := range s.files {
		nodes.Must(t, os.MkdirAll(filepath.Dir(filepath.Join(folder, name)), 0o700))
		nodes.Must(t, os.WriteFile(filepath.Join(folder, name), []byte(text), 0o600))
	}
	process := nodes.Command(context.Background(), nodes.Tool(t, "etcd"), s.flags...)
	if isEtcd = isEtcd || nodes.SubjectIsEtcd(); !isEtcd {
		process = nodes.Command(context.Background(), os.Getenv("CORACLE_BIN"), append([]string{"etcd"}, s.flags...)...)
	}
	log, err := os.Create(filepath.Join(folder, "log"))
	nodes.Must(t, err)
	defer log.Close()
	process.Dir, process.Stderr = folder, log
	process.Env = append(append(process.Env, "CORACLE_SEGMENT_BYTES=1MiB"), s.variables...)
	nodes.Must(t, process.Start())
	go func() { _ = process.Wait(); close(exited) }()
	started := &server{s, t, isEtcd, folder, exited, func() { _ = process.Process.Kill(); <-exited }}
	t.Cleanup(func() {
		if started.stop(); t.Failed() {
			text := started.log()
			t.Logf("the end of the log of %s:\n%s", process.Path, text[max(0, len(text)-800):])
		}
	})
	return started
}

func (s *server) log() string {
	text, err := os.ReadFile(filepath.Join(s.folder, "log"))
	nodes.Must(s.t, err)
	return string(text)
}

// serves waits until the server has started or exited. It reads the log, because no client may be able to connect.
func (s *server) serves() bool {
	serves := false
	nodes.Until(s.t, "the server starts or exits", func(context.Context) error {
		select {
		case <-s.exited:
			return nil
		default:
		}
		log := s.log()
		has := func(line string) bool { return strings.Contains(log, line) }
		if serves = has(`"serving"`) || has("serving metrics") && has("serving client traffic"); !serves {
			return errors.New("it is still starting")
		}
		return nil
	})
	return serves
}

// answered reports whether err is nil. A timeout fails the test, so that a slow server is not taken for a strict one.
func (s *server) answered(err error) bool {
	if os.IsTimeout(err) {
		s.t.Fatal(err)
	}
	return err == nil
}

// send returns the response with its trailers, or nil if the connection is rejected. A request with a body is gRPC.
func (s *server) send(client, address, host, path, body string) *http.Response {
	transport := &http.Transport{TLSClientConfig: s.clients[client].Clone(), Protocols: new(http.Protocols)}
	defer transport.CloseIdleConnections()
	request, err := http.NewRequest(http.MethodGet, "https://"+address+path, strings.NewReader(body))
	nodes.Must(s.t, err)
	if request.Host = host; client == "plain" {
		request.URL.Scheme = "http"
	}
	transport.Protocols.SetHTTP1(body == "")
	transport.Protocols.SetHTTP2(body != "" || !s.isEtcd)
	if body != "" {
		transport.Protocols.SetUnencryptedHTTP2(true)
		request.Method = http.MethodPost
		request.Header.Set("Content-Type", "application/grpc")
	}
	response, err := (&http.Client{Transport: transport, Timeout: nodes.Patience}).Do(request)
	if !s.answered(err) {
		return nil
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body)
	return response
}

func (s *server) gets(client, address, host, path string) bool {
	response := s.send(client, address, host, path, "")
	return response != nil && response.StatusCode == http.StatusOK
}

// calls reports whether a gRPC call succeeds. etcd's own client would retry a rejected connection.
func (s *server) calls(client, method string, request proto.Message) bool {
	body, err := proto.Marshal(request)
	nodes.Must(s.t, err)
	prefix := []byte{0, byte(len(body) >> 24), byte(len(body) >> 16), byte(len(body) >> 8), byte(len(body))}
	response := s.send(client, s.client, s.client, "/etcdserverpb."+method, string(prefix)+string(body))
	return response != nil && response.Trailer.Get("Grpc-Status") == "0"
}

func (s *server) puts(client string, size int) bool {
	return s.calls(client, "KV/Put", &pb.PutRequest{Key: []byte("key"), Value: make([]byte, size)})
}

// admitsPeer reports whether the peer port responds in its own protocol.
func (s *server) admitsPeer(client string) bool {
	if s.isEtcd {
		return s.gets(client, s.peer, s.peer, "/version")
	}
	connection, err := net.Dial("tcp", s.peer)
	nodes.Must(s.t, err)
	defer connection.Close()
	nodes.Must(s.t, connection.SetDeadline(time.Now().Add(nodes.Patience)))
	if client != "plain" {
		connection = tls.Client(connection, s.clients[client])
	}
	// A hello of a future version gets a frame of kind 2 that names the supported version.
	_, _ = io.WriteString(connection, "\x13\x00\x00\x00\x01"+strings.Repeat("\x00", 8)+"coraclep\xff\xff")
	head := make([]byte, 13)
	_, err = io.ReadFull(connection, head)
	return s.answered(err) && head[4] == 2
}

// behavior lists what each client can do, and where the data is.
func (s *server) behavior() (facts []string) {
	for client := range s.clients {
		for action, works := range map[string]bool{
			"writes":            s.puts(client, 1),
			"writes 8 KB":       s.puts(client, 8000),
			"uses the address":  s.gets(client, s.client, s.client, "/version"),
			"uses a host name":  s.gets(client, s.client, "listed.localhost", "/version"),
			"reads the metrics": s.gets(client, s.metrics, s.metrics, "/metrics"),
			"is a peer":         s.admitsPeer(client),
		} {
			if works {
				facts = append(facts, client+": "+action)
			}
		}
	}
	for _, marker := range []string{"*/member", "*/IDENTITY"} {
		paths, err := fs.Glob(os.DirFS(s.folder), marker)
		nodes.Must(s.t, err)
		for _, path := range paths {
			facts = append(facts, "data in "+filepath.Dir(path))
		}
	}
	slices.Sort(facts)
	return facts
}
