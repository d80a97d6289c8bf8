package kafka

import (
	"context"
	"net"
	"time"

	"github.com/IBM/sarama"

	"github.com/daybook-go/daybook/internal/broker"
)

// cluster holds the addresses and settings for new sarama clients.
type cluster struct {
	servers  []string
	settings *sarama.Config
}

// connect returns a cluster whose clients fail at once when lifetime ends. sarama takes no context, and spends minutes
// on timeouts and retries if a server stops answering.
func connect(lifetime context.Context, servers []string, settings *sarama.Config) cluster {
	s := *settings
	dial := (&net.Dialer{Timeout: s.Net.DialTimeout, KeepAlive: s.Net.KeepAlive, LocalAddr: s.Net.LocalAddr}).DialContext
	if proxy := s.Net.Proxy; proxy.Enable {
		dial = func(_ context.Context, network, address string) (net.Conn, error) {
			return proxy.Dialer.Dial(network, address)
		}
		if d, ok := proxy.Dialer.(contextDialer); ok {
			dial = d.DialContext
		}
	}
	s.Net.Proxy.Enable, s.Net.Proxy.Dialer = true, dialer(broker.DialUntil(lifetime, dial))

	skipAfterClose := func(fixed time.Duration, custom func(int, int) time.Duration) func(int, int) time.Duration {
		return func(retries, maxRetries int) time.Duration {
			switch {
			case lifetime.Err() != nil:
				return 0
			case custom != nil:
				return custom(retries, maxRetries)
			}
			return fixed
		}
	}
	s.Metadata.Retry.BackoffFunc = skipAfterClose(s.Metadata.Retry.Backoff, s.Metadata.Retry.BackoffFunc)
	s.Producer.Retry.BackoffFunc = skipAfterClose(s.Producer.Retry.Backoff, s.Producer.Retry.BackoffFunc)
	s.Producer.Transaction.Retry.BackoffFunc = skipAfterClose(s.Producer.Transaction.Retry.Backoff, s.Producer.Transaction.Retry.BackoffFunc)
	return cluster{servers, &s}
}

type contextDialer interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

type dialer broker.DialFunc

func (d dialer) Dial(network, address string) (net.Conn, error) {
	return d(context.Background(), network, address)
}

// withTopic calls f with a new client that loads the metadata of only one topic.
func (c cluster) withTopic(name string, f func(topic) error) error {
	s := *c.settings
	if s.Metadata.Full = false; !s.Metadata.AllowAutoTopicCreation {
		s.Metadata.Retry.Max = 0 // retries would only delay the answer that the topic is missing
	}
	client, err := sarama.NewClient(c.servers, &s)
	if err != nil {
		return err
	}
	defer client.Close()
	return f(topic{client, name})
}
