package same

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"testing"

	"coracle/tests/etcd/nodes"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// transport is a connection to one server over one protocol. A request's type selects the method.
type transport interface {
	call(ctx context.Context, request proto.Message) reply
	// open begins a stream with these requests.
	open(ctx context.Context, requests ...proto.Message) *stream
}

// stream is a response stream. It ends with a response that has "end", or with its context.
type stream struct {
	replies chan reply
	// more is nil if all requests must be sent before the first response.
	more grpc.ClientStream
}

func (s *stream) deliver(ctx context.Context, a reply) {
	select {
	case s.replies <- a:
	case <-ctx.Done():
	}
}

func methodOf(request proto.Message, streams bool) protoreflect.MethodDescriptor {
	message := request.ProtoReflect().Descriptor()
	services := message.ParentFile().Services()
	for i := range services.Len() {
		for methods, j := services.Get(i).Methods(), 0; j < methods.Len(); j++ {
			if method := methods.Get(j); method.Input() == message && method.IsStreamingServer() == streams {
				return method
			}
		}
	}
	panic("no method takes " + message.FullName())
}

type grpcTransport struct{ connection *grpc.ClientConn }

func byGRPC(t *testing.T, node *nodes.Node) transport {
	connection, err := grpc.NewClient(node.Address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	nodes.Must(t, err)
	t.Cleanup(func() { _ = connection.Close() })
	return grpcTransport{connection}
}

func grpcPath(method protoreflect.MethodDescriptor) string {
	return fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name())
}

func (d grpcTransport) call(ctx context.Context, request proto.Message) reply {
	method := methodOf(request, false)
	response := dynamicpb.NewMessage(method.Output())
	return replyOf(response, d.connection.Invoke(ctx, grpcPath(method), request, response))
}

func (d grpcTransport) open(ctx context.Context, requests ...proto.Message) *stream {
	method := methodOf(requests[0], true)
	kind := &grpc.StreamDesc{ServerStreams: true, ClientStreams: method.IsStreamingClient()}
	more, err := d.connection.NewStream(ctx, kind, grpcPath(method))
	s := &stream{replies: make(chan reply, 4096), more: more}
	for _, request := range requests {
		if err == nil {
			// If this fails, the next receive returns the error.
			_ = more.SendMsg(request)
		}
	}
	go func() {
		for err == nil {
			response := dynamicpb.NewMessage(method.Output())
			if err = more.RecvMsg(response); err == nil {
				s.deliver(ctx, replyOf(response, nil))
			}
		}
		last := reply{}
		if !errors.Is(err, io.EOF) {
			last = replyOf(nil, err)
		}
		last["end"] = true
		s.deliver(ctx, last)
	}()
	return s
}

type jsonTransport struct {
	url    string
	client *http.Client
}

func byJSON(t *testing.T, node *nodes.Node) transport {
	client := &http.Client{Transport: &http.Transport{}}
	t.Cleanup(client.CloseIdleConnections)
	return jsonTransport{node.URL(), client}
}

func jsonPath(method protoreflect.MethodDescriptor) string {
	return proto.GetExtension(method.Options(), annotations.E_Http).(*annotations.HttpRule).GetPost()
}

func (d jsonTransport) send(ctx context.Context, verb, path string, body []byte) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, verb, d.url+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	// This is the content type that curl -d sends.
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if sent, _ := metadata.FromOutgoingContext(ctx); len(sent["token"]) > 0 {
		request.Header.Set("Authorization", sent["token"][0])
	}
	return d.client.Do(request)
}

func withHead(a reply, response *http.Response) reply {
	a["http"] = map[string]any{"status": response.StatusCode, "type": response.Header.Get("Content-Type")}
	return a
}

func (d jsonTransport) raw(ctx context.Context, verb, path string, body []byte) reply {
	response, err := d.send(ctx, verb, path, body)
	if err != nil {
		return replyOf(nil, err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return replyOf(nil, err)
	}
	return withHead(parse(text), response)
}

func (d jsonTransport) call(ctx context.Context, request proto.Message) reply {
	return d.raw(ctx, http.MethodPost, jsonPath(methodOf(request, false)), marshal(request))
}

func (d jsonTransport) open(ctx context.Context, requests ...proto.Message) *stream {
	var body []byte
	for _, request := range requests {
		body = append(body, marshal(request)...)
	}
	s := &stream{replies: make(chan reply, 4096)}
	go func() {
		defer s.deliver(ctx, reply{"end": true})
		response, err := d.send(ctx, http.MethodPost, jsonPath(methodOf(requests[0], true)), body)
		if err != nil {
			s.deliver(ctx, replyOf(nil, err))
			return
		}
		defer response.Body.Close()
		// Clients rely on one message per line.
		lines := bufio.NewScanner(response.Body)
		for lines.Buffer(nil, math.MaxInt32); lines.Scan(); {
			line := parse(lines.Bytes())
			result, isResult := line["result"].(map[string]any)
			if !isResult || len(line) > 1 {
				result = reply{"not a result": line}
			}
			s.deliver(ctx, withHead(result, response))
		}
	}()
	return s
}
