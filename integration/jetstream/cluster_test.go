package jetstream

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/daybook-go/daybook/integration/brokertest"
)

// cluster is three NATS nodes. The first Restart permanently stops the stream's leader. The second
// restarts one of the two remaining nodes, so that the cluster briefly has no majority.
type cluster struct {
	t       *testing.T
	opts    []*server.Options
	start   startNode
	stops   []func()
	lost    string // the name of the permanently stopped node
	address string
}

const clusterTimeout = 30 * time.Second

type startNode func(*testing.T, *server.Options) (stop func(), _ error)

func inProcess(t *testing.T, opts *server.Options) (stop func(), _ error) {
	node, err := start(opts)
	if err != nil {
		return nil, err
	}
	t.Cleanup(node.Close)
	return node.Close, nil
}

func newCluster(t *testing.T, start startNode) *cluster {
	t.Helper()
	c := &cluster{t: t, start: start}
	dir := t.TempDir()
	taken := map[string]bool{}
	freeAddress := func() string { // a port stays free until its node starts, so it may be offered twice
		for {
			if address := brokertest.FreeAddress(t); !taken[address] {
				taken[address] = true
				return address
			}
		}
	}
	var routes []*url.URL
	var ports []int
	for range 3 {
		u, err := url.Parse("nats://" + freeAddress())
		if err != nil {
			t.Fatal(err)
		}
		routes = append(routes, u)
		var port int
		if _, err := fmt.Sscan(u.Port(), &port); err != nil {
			t.Fatal(err)
		}
		ports = append(ports, port)
	}
	var addresses []string
	for i, port := range ports {
		name := fmt.Sprint("node", i)
		opts := &server.Options{
			ServerName: name, StoreDir: filepath.Join(dir, name), Routes: routes,
			Cluster: server.ClusterOpts{Name: "daybook", Host: "127.0.0.1", Port: port},
		}
		address := freeAddress()
		addresses = append(addresses, address)
		if _, err := fmt.Sscan(address[strings.LastIndex(address, ":")+1:], &opts.Port); err != nil {
			t.Fatal(err)
		}
		c.opts = append(c.opts, opts)
		stop, err := start(t, opts)
		if err != nil {
			t.Fatal(err)
		}
		c.stops = append(c.stops, stop)
	}
	c.address = strings.Join(addresses, ",")
	c.eventually("the nodes find each other", func() error { return ready(t.Context(), "nats://"+c.address) })
	b := defaults.Broker(t, c.address)
	defer b.Close()
	c.eventually("the stream is created", func() error {
		_, err := b.Subscribe(t.Context(), brokertest.Topic)
		return err
	})
	return c
}

func (c *cluster) eventually(description string, try func() error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), clusterTimeout)
	defer cancel()
	if _, err := brokertest.Connect(ctx, func() (struct{}, error) { return struct{}{}, try() }); err != nil {
		c.t.Fatalf("%s: %v", description, err)
	}
}

func (c *cluster) Address() string { return c.address }

func (c *cluster) Restart() error {
	leader, err := c.leader()
	if err != nil {
		return err
	}
	for i, o := range c.opts {
		if (c.lost == "") != (o.ServerName == leader) || o.ServerName == c.lost {
			continue
		}
		c.stops[i]()
		if c.lost == "" {
			c.lost = leader
			c.t.Logf("the stream's leader %s is stopped permanently", leader)
			return nil
		}
		c.t.Logf("%s is restarted", o.ServerName)
		c.stops[i], err = c.start(c.t, o)
		return err
	}
	return errors.New("there is no node to restart")
}

// leader returns the name of the node that leads the stream.
func (c *cluster) leader() (name string, err error) {
	conn, err := nats.Connect("nats://" + c.address)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	js, err := conn.JetStream()
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(context.Background(), clusterTimeout)
	defer cancel()
	return brokertest.Connect(ctx, func() (string, error) {
		info, err := js.StreamInfo(brokertest.Topic, nats.Context(ctx))
		if err != nil {
			return "", err
		}
		if info.Cluster == nil || info.Cluster.Leader == "" {
			return "", errors.New("the stream has no leader")
		}
		return info.Cluster.Leader, nil
	})
}

// No message is lost when a node fails permanently during the crash test.
func TestTortureCluster(t *testing.T) {
	brokertest.Torture(t, clients, newCluster(t, inProcess))
}
