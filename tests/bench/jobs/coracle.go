package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

// coracleService has default settings, with which every write is synced.
type coracleService struct {
	urls      []string
	release   string
	leaderURL string
}

func startCoracle(ctx context.Context, c *cluster) (service, error) {
	peerPorts := freePorts()
	var members []string
	for i, port := range peerPorts {
		members = append(members, nodeName(i)+"="+loopback(port))
	}
	s := &coracleService{}
	for i, port := range freePorts() {
		s.urls = append(s.urls, "http://"+loopback(port))
		err := c.spawn(nil, c.program, "serve", "--name", nodeName(i), "--data", c.path(nodeName(i)),
			"--listen", loopback(port), "--peer-listen", loopback(peerPorts[i]), "--initial-cluster", strings.Join(members, ","))
		if err != nil {
			return nil, err
		}
	}
	return s, eventually(ctx, s.inspect)
}

// inspect verifies the voters, and records the version and the leader.
func (s *coracleService) inspect(ctx context.Context) error {
	s.leaderURL = ""
	for _, url := range s.urls {
		client, err := coracle.New(coracle.Config{URLs: []string{url}})
		if err != nil {
			return err
		}
		defer client.Close()
		node, err := client.API().Cluster(ctx, nil)
		if err != nil {
			return err
		}
		if node.Role != api.RoleVoter || node.Leader == "" {
			return fmt.Errorf("a node is not a voter with a leader name=%s role=%s", node.Name, node.Role)
		}
		if node.Leader == node.MemberID {
			s.leaderURL = url
		}
		if s.release = node.Version; node.Unoptimized {
			s.release += " (unoptimized)"
		}
	}
	if s.leaderURL == "" {
		return errors.New("the cluster has no leader")
	}
	return nil
}

func (s *coracleService) version() string { return "Coracle " + s.release }

func (s *coracleService) createQueue(ctx context.Context, load scenario) (_ queue, err error) {
	if err := eventually(ctx, s.inspect); err != nil {
		return nil, err
	}
	config := coracle.Config{URLs: []string{s.leaderURL}}
	q := &coracleQueue{name: load.name}
	if q.producer, err = coracle.New(config); err != nil {
		return nil, err
	}
	if q.consumer, err = coracle.New(config); err != nil {
		return nil, err
	}
	if err := q.producer.Queue(q.name).Configure(ctx, api.QueueConfigRequest{}); err != nil {
		return nil, err
	}
	if load.name == "rejections" {
		limited := api.QueueConfigRequest{Retention: new(api.Duration(14 * 24 * time.Hour))}
		return &coracleRejections{coracleQueue: q}, q.producer.Queue(q.name).Configure(ctx, limited)
	}
	if load.usesTopic() {
		return createTopic(ctx, q)
	}
	return q, nil
}

type coracleQueue struct {
	name               string
	producer, consumer *coracle.Client
}

func (q *coracleQueue) send(ctx context.Context, bodies [][]byte) error {
	if len(bodies) == 1 {
		_, err := q.producer.Queue(q.name).Send(ctx, coracle.Bytes(bodies[0]))
		return err
	}
	messages := make([]coracle.Message, len(bodies))
	for i, body := range bodies {
		messages[i].Value = coracle.Bytes(body)
	}
	_, err := q.producer.Queue(q.name).SendAll(ctx, messages)
	return err
}

func (q *coracleQueue) work(ctx context.Context, limit int, handle func([]byte)) error {
	return q.consumer.Queue(q.name).Work(ctx, func(_ context.Context, job *coracle.Job) error {
		handle(job.Value.Bytes)
		return nil
	}, coracle.Concurrency(limit))
}

func (q *coracleQueue) length(ctx context.Context) (int, error) {
	state, err := q.producer.Queue(q.name).Get(ctx)
	if err != nil {
		return 0, err
	}
	return int(state.Length), nil
}

func (q *coracleQueue) disconnect() {
	q.producer.Close()
	q.consumer.Close()
}
