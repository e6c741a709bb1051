// Command driver connects the client to the conformance suite. api/conformance/README.md describes its protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"sync/atomic"

	coracle "coracle.invalid/client"
)

type object = map[string]any

// command has the fields of all commands, and the handles that later commands refer to.
type command struct {
	ID, Target, Job, Concurrency, Port, Weight, Count int
	Fence, Session, Within, Priority                  *int

	Op, Key, Prefix, Name, Kind, Queue, Topic, Subscription string
	Service, Instance, Status, Note, Result, Traceparent    string

	Value          []byte
	ContentType    string `json:"content_type"`
	Headers        map[string]string
	Error          *string
	After          *int64
	IfMatch        *int64  `json:"if_match"`
	IdempotencyKey *string `json:"idempotency_key"`

	TTL        *int64 `json:"ttl_ms"`
	Wait       *int64 `json:"wait_ms"`
	Visibility *int64 `json:"visibility_ms"`
	Heartbeat  *int64 `json:"heartbeat_ms"`
	Deadline   *int64 `json:"deadline_ms"`
	TimeLimit  *int64 `json:"time_limit_ms"`
	Check      *int64 `json:"check_ms"`

	IgnoreCancel bool  `json:"ignore_cancel"`
	StandBy      bool  `json:"stand_by"`
	CombineSends *bool `json:"combine_sends"`

	cancel context.CancelFunc
	// handle is the command's claim, session or registration.
	handle atomic.Value
	// health is the latest health command for this registration.
	health atomic.Pointer[command]
	// finishes has a channel per job number, and one for a hold under 0.
	finishes sync.Map
}

type driver struct {
	config   coracle.Config
	client   *coracle.Client
	commands sync.Map
	// copies has the resolvers and mirrors.
	copies sync.Map

	outputMu sync.Mutex
	output   *json.Encoder
}

func main() {
	d := &driver{output: json.NewEncoder(os.Stdout)}
	d.write(object{"hello": "go", "capabilities": []string{"cancel_acquire", "mirror", "health_check", "ignore_cancel", "fan_in"}})

	for input := json.NewDecoder(os.Stdin); ; {
		c := &command{}
		if err := input.Decode(c); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}

		ctx, cancel := context.WithCancel(coracle.WithTraceparent(context.Background(), c.Traceparent))
		c.cancel = cancel
		d.commands.Store(c.ID, c)
		go func() {
			defer cancel()
			if result, err := d.execute(ctx, c); err != nil {
				d.write(object{"id": c.ID, "error": describe(err)})
			} else {
				d.write(object{"id": c.ID, "ok": result})
			}
		}()
	}
}

func (d *driver) write(line object) {
	d.outputMu.Lock()
	defer d.outputMu.Unlock()
	if err := d.output.Encode(line); err != nil {
		log.Fatal(err)
	}
}

func (d *driver) emit(c *command, event string, fields object) {
	fields["id"], fields["event"] = c.ID, event
	d.write(fields)
}

func (d *driver) command(id int) *command {
	c, _ := d.commands.Load(id)
	return c.(*command)
}

func handle[T any](d *driver, id int) T {
	return d.command(id).handle.Load().(T)
}

func (c *command) finish(job int) chan error {
	finish, _ := c.finishes.LoadOrStore(job, make(chan error, 1))
	return finish.(chan error)
}

func (c *command) probe(ctx context.Context) error {
	switch health := c.health.Load(); {
	case health == nil:
		return errors.New("not yet")
	case health.Result == "hang":
		<-ctx.Done()
		return ctx.Err()
	case health.Result == "warning":
		return coracle.HealthWarning(health.Note)
	case health.Result == "critical":
		return errors.New(health.Note)
	}
	return nil
}

func describe(err error) object {
	fields := object{"kind": "other", "message": fmt.Sprintf("%v %#v", err, err)}
	var known coracle.Error
	if !errors.As(err, &known) {
		return fields
	}

	fields["effect"] = known.Effect()
	switch known := known.(type) {
	case *coracle.ProblemError:
		fields["kind"], fields["code"], fields["members"] = "problem", known.Code, known.Members
	case *coracle.UnreachableError:
		fields["kind"] = "unreachable"
	case *coracle.NotAcquiredError:
		fields["kind"] = "not_acquired"
	case *coracle.ClaimLostError:
		fields["kind"] = "claim_lost"
	case *coracle.SessionLostError:
		fields["kind"] = "session_lost"
	case *coracle.InvalidError:
		fields["kind"] = "invalid"
	case *coracle.TLSError:
		fields["kind"] = "tls"
	case *coracle.ProtocolError:
		fields["kind"] = "protocol"
	case *coracle.ClosedError, *coracle.StillRunningError:
		fields["kind"] = "closed"
	case *coracle.CanceledError:
		fields["kind"] = "cancelled"
		delete(fields, "effect")
	}
	return fields
}
