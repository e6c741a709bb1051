package nodes

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/version"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Cluster is a set of nodes that were bootstrapped together.
type Cluster struct {
	Nodes []*Node

	t       testing.TB
	clients []*clientv3.Client
}

// Subject starts count nodes of the server under test, with TLS if there are certificates, and waits until all serve.
func Subject(t testing.TB, count int, certificates *Certificates) *Cluster {
	if SubjectIsEtcd() {
		return found(t, "n", count, certificates, etcd)
	}
	return found(t, "n", count, certificates, coracle)
}

// EtcdCluster starts count real etcd nodes, and waits until all serve.
func EtcdCluster(t testing.TB, count int) *Cluster { return found(t, "etcd", count, nil, etcd) }

// Etcd starts one real etcd node, and waits until it knows its own version. It can serve up to four seconds before
// that, and reports storage version 3.5 in the meantime.
func Etcd(t testing.TB) *Node {
	c := found(t, "etcd", 1, nil, etcd)
	Until(t, "etcd knows its version", func(ctx context.Context) error {
		status, err := pb.NewMaintenanceClient(c.clients[0].ActiveConnection()).Status(ctx, &pb.StatusRequest{})
		if err == nil && status.StorageVersion != version.APIVersion+".0" {
			return fmt.Errorf("its storage is of %q", status.StorageVersion)
		}
		return err
	})
	return c.Nodes[0]
}

func coracle(n *Node, founders []*Node, certificates *Certificates) []string {
	command := []string{
		variable(n.t, "CORACLE_BIN"), "serve", "--name", n.Name, "--data", filepath.Join(n.folder, "data"),
		"--listen", n.Address, "--etcd-listen", n.EtcdAddress, "--peer-listen", n.peer,
		"--initial-cluster", list(founders, ""), "--request-timeout", "20s",
	}
	if c := certificates; c != nil {
		command = append(command, "--tls-cert", c.Cert, "--tls-key", c.Key,
			"--tls-client-ca", c.Authority, "--tls-client-auth", "required")
	}
	return command
}

func etcd(n *Node, founders []*Node, certificates *Certificates) []string {
	command := []string{
		Tool(n.t, "etcd"), "--name", n.Name, "--data-dir", filepath.Join(n.folder, "data"), "--log-level", "error",
		"--listen-client-urls", n.URL() + "," + n.scheme() + n.EtcdAddress, "--advertise-client-urls", n.URL(),
		"--listen-peer-urls", "http://" + n.peer, "--initial-advertise-peer-urls", "http://" + n.peer,
		"--initial-cluster", list(founders, "http://"), "--unsafe-no-fsync=" + fmt.Sprint(len(founders) == 1),
	}
	if c := certificates; c != nil {
		command = append(command, "--cert-file", c.Cert, "--key-file", c.Key,
			"--trusted-ca-file", c.Authority, "--client-cert-auth")
	}
	return command
}

func list(founders []*Node, scheme string) string {
	var parts []string
	for _, n := range founders {
		parts = append(parts, n.Name+"="+scheme+n.peer)
	}
	return strings.Join(parts, ",")
}

func found(
	t testing.TB, name string, count int, certificates *Certificates,
	command func(*Node, []*Node, *Certificates) []string,
) *Cluster {
	t.Helper()
	c := &Cluster{t: t}
	for i := range count {
		n := &Node{
			Name: fmt.Sprint(name, i+1), Address: Reserve(t), EtcdAddress: Reserve(t),
			t: t, peer: Reserve(t), folder: t.TempDir(),
		}
		if certificates != nil {
			n.tls = certificates.Client
		}
		t.Cleanup(n.end)
		c.Nodes = append(c.Nodes, n)
	}
	for _, n := range c.Nodes {
		n.command = command(n, c.Nodes, certificates)
		n.Start()
	}
	for _, n := range c.Nodes {
		n.listens()
		c.clients = append(c.clients, n.Client())
	}
	c.Leader()
	return c
}

// URLs returns the URLs of all nodes, including stopped ones.
func (c *Cluster) URLs() []string {
	var urls []string
	for _, n := range c.Nodes {
		urls = append(urls, n.URL())
	}
	return urls
}

// Client returns a client of all nodes.
func (c *Cluster) Client() *clientv3.Client { return connect(c.t, c.Nodes[0].tls, c.URLs()...) }

// Leader waits until all running nodes serve and agree on a running leader.
func (c *Cluster) Leader() (leader *Node) {
	c.t.Helper()
	Until(c.t, "all agree on a leader", func(ctx context.Context) error {
		leader = nil
		named := map[uint64]bool{}
		for i, n := range c.Nodes {
			if !n.Runs() {
				continue
			}
			if _, err := c.clients[i].Get(ctx, "ready"); err != nil {
				return fmt.Errorf("%s: %w", n.Name, err)
			}
			status, err := pb.NewMaintenanceClient(c.clients[i].ActiveConnection()).Status(ctx, &pb.StatusRequest{})
			if err != nil {
				return fmt.Errorf("%s: %w", n.Name, err)
			}
			named[status.Leader] = true
			if status.Leader == status.Header.GetMemberId() {
				leader = n
			}
		}
		if len(named) != 1 || leader == nil {
			return fmt.Errorf("they name %v", named)
		}
		return nil
	})
	return leader
}

// Followers returns the running nodes other than the leader.
func (c *Cluster) Followers() (followers []*Node) {
	leader := c.Leader()
	for _, n := range c.Nodes {
		if n != leader && n.Runs() {
			followers = append(followers, n)
		}
	}
	return followers
}

// KillLeader kills the leader and waits until a new one is elected.
func (c *Cluster) KillLeader() {
	c.t.Helper()
	c.Leader().Kill()
	c.Leader()
}

// Revive restarts all killed nodes and waits until they serve.
func (c *Cluster) Revive() {
	c.t.Helper()
	for _, n := range c.Nodes {
		if !n.Runs() {
			n.Start()
		}
	}
	for i, n := range c.Nodes {
		n.listens()
		c.clients[i].ActiveConnection().ResetConnectBackoff()
	}
	c.Leader()
}

// listens waits until the port is open, because a client that finds it closed backs off for a second or more.
func (n *Node) listens() {
	n.t.Helper()
	Until(n.t, n.Name+" listens", func(ctx context.Context) error {
		connection, err := new(net.Dialer).DialContext(ctx, "tcp", n.Address)
		if err != nil {
			return err
		}
		return connection.Close()
	})
}
