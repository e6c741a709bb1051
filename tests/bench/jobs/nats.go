package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const natsConfig = `server_name: %s
listen: %q
http: %q
jetstream { store_dir: %q, sync_interval: always }
cluster { name: bench, listen: %q, routes: [%s] }
`

const natsConsumer = "workers"

type natsService struct {
	// addresses is indexed by node name.
	addresses map[string]string
	release   string
}

func startNATS(ctx context.Context, c *cluster) (service, error) {
	routePorts := freePorts()
	monitorPorts := freePorts()
	var routes []string
	for _, port := range routePorts {
		routes = append(routes, fmt.Sprintf(`"nats://%s"`, loopback(port)))
	}
	s := &natsService{addresses: map[string]string{}}
	for i, port := range freePorts() {
		name := nodeName(i)
		s.addresses[name] = loopback(port)
		config := fmt.Appendf(nil, natsConfig,
			name, loopback(port), loopback(monitorPorts[i]), c.path(name), loopback(routePorts[i]), strings.Join(routes, ","))
		if err := os.WriteFile(c.path(name+".conf"), config, 0o600); err != nil {
			return nil, err
		}
		if err := c.spawn(nil, c.program, "--config", c.path(name+".conf")); err != nil {
			return nil, err
		}
	}
	for _, port := range monitorPorts {
		if err := eventually(ctx, func(ctx context.Context) error { return s.inspect(ctx, port) }); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// inspect verifies that a node is ready and syncs every write, and records its version.
func (s *natsService) inspect(ctx context.Context, monitorPort int) error {
	request, err := http.NewRequestWithContext(ctx, "GET", "http://"+loopback(monitorPort)+"/varz", nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	var node struct {
		Version   string
		JetStream struct {
			Meta   struct{ Leader string }
			Config struct {
				SyncAlways bool `json:"sync_always"`
			}
		}
	}
	switch err := json.NewDecoder(response.Body).Decode(&node); {
	case err != nil:
		return err
	case !node.JetStream.Config.SyncAlways:
		return errors.New("a node does not sync every write")
	case node.JetStream.Meta.Leader == "":
		return errors.New("the cluster has no leader")
	}
	s.release = node.Version
	return nil
}

func (s *natsService) version() string { return "NATS " + s.release }

func (s *natsService) connect(node string) (jetstream.JetStream, error) {
	connection, err := nats.Connect("nats://"+s.addresses[node], nats.NoReconnect())
	if err != nil {
		return nil, err
	}
	return jetstream.New(connection)
}

func (s *natsService) createQueue(ctx context.Context, load scenario) (queue, error) {
	admin, err := s.connect(nodeName(0))
	if err != nil {
		return nil, err
	}
	defer admin.Conn().Close()
	var leader string
	err = eventually(ctx, func(ctx context.Context) (err error) {
		if leader, err = createStream(ctx, admin, load); err != nil || load.name == "stream" {
			return err
		}
		return createConsumer(ctx, admin, load, leader)
	})
	if err != nil {
		return nil, err
	}
	q := &natsQueue{name: load.name}
	if q.producer, err = s.connect(leader); err != nil {
		return nil, err
	}
	q.consumer, err = s.connect(leader)
	if load.name == "stream" {
		return &natsStream{natsQueue: q}, err
	}
	return q, err
}

func createStream(ctx context.Context, admin jetstream.JetStream, load scenario) (leader string, _ error) {
	config := jetstream.StreamConfig{
		Name: load.name, Retention: jetstream.WorkQueuePolicy, Storage: jetstream.FileStorage, Replicas: replicas,
	}
	if load.usesTopic() {
		config.Retention = jetstream.LimitsPolicy
		config.MaxMsgs = retainedMessages
	}

	stream, err := admin.CreateStream(ctx, config)
	if err != nil {
		return "", err
	}
	info, err := stream.Info(ctx)
	if err != nil {
		return "", err
	}
	if info.Config.Storage != jetstream.FileStorage || info.Config.PersistMode != jetstream.DefaultPersistMode {
		return "", fmt.Errorf("the stream is not durable config=%+v", info.Config)
	}
	if err := verifyRaftGroup(info.Cluster); err != nil {
		return "", err
	}
	return info.Cluster.Leader, nil
}

// createConsumer fails until the consumer has the stream's leader, which saves each delivery a hop.
func createConsumer(ctx context.Context, admin jetstream.JetStream, load scenario, leader string) error {
	consumer, err := admin.CreateConsumer(ctx, load.name, jetstream.ConsumerConfig{
		Durable: natsConsumer, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: load.inFlight(),
	})
	if err != nil {
		return err
	}
	info, err := consumer.Info(ctx)
	if err != nil {
		return err
	}
	if err := verifyRaftGroup(info.Cluster); err != nil || info.Cluster.Leader == leader {
		return err
	}
	_, err = admin.Conn().RequestWithContext(ctx, "$JS.API.CONSUMER.LEADER.STEPDOWN."+load.name+"."+natsConsumer,
		fmt.Appendf(nil, `{"placement":{"preferred":%q}}`, leader))
	return errors.Join(errors.New("the consumer and the stream have different leaders"), err)
}

func verifyRaftGroup(group *jetstream.ClusterInfo) error {
	if group == nil || group.Leader == "" || 1+len(group.Replicas) != replicas {
		return fmt.Errorf("a Raft group does not have %d replicas group=%+v", replicas, group)
	}
	for _, follower := range group.Replicas {
		if !follower.Current {
			return fmt.Errorf("a replica is not current name=%s", follower.Name)
		}
	}
	return nil
}
