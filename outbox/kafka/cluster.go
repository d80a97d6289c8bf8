package kafka

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"github.com/daybook-go/daybook/internal/messaging/broker"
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

// newClient connects to a cluster. Some servers refuse a login by closing the connection, so the error then lists the
// likely causes.
func newClient(servers []string, settings *sarama.Config) (sarama.Client, error) {
	client, err := sarama.NewClient(servers, settings)
	if settings.Net.SASL.Enable && errors.Is(err, io.EOF) && !errors.As(err, new(*net.OpError)) {
		err = fmt.Errorf("%w: the server closed the connection at login: check the user, password, SASL mechanism and TLS", err)
	}
	return client, err
}

// withTopic calls f with a new client that loads the metadata of only one topic.
func (c cluster) withTopic(name string, f func(topic) error) error {
	s := *c.settings
	if s.Metadata.Full = false; !s.Metadata.AllowAutoTopicCreation {
		s.Metadata.Retry.Max = 0 // retries would only delay the answer that the topic is missing
	}
	client, err := newClient(c.servers, &s)
	if err != nil {
		return err
	}
	defer client.Close()
	return f(topic{client, name})
}

// topic inspects and creates one Kafka topic.
type topic struct {
	client sarama.Client
	name   string
}

// find loads the topic's metadata. A topic without a leader counts as found.
func (t topic) find() error {
	if err := t.client.RefreshMetadata(t.name); !errors.Is(err, sarama.ErrLeaderNotAvailable) {
		return err
	}
	return nil
}

var errMayNotCreate = errors.New("grant Create on the topic, or create it yourself")

// prepare creates a missing topic, and refuses a topic whose settings lose messages. verified is false if the settings
// are unknown. The permission to create topics is needed only if the topic is missing.
func (t topic) prepare(create, allowLoss bool) (verified bool, err error) {
	if err = t.find(); create && errors.Is(err, sarama.ErrUnknownTopicOrPartition) {
		if err = t.create(); err == nil {
			return true, nil
		} else if errors.Is(err, sarama.ErrTopicAuthorizationFailed) || errors.Is(err, sarama.ErrClusterAuthorizationFailed) {
			return false, fmt.Errorf("create topic %q: %w: %w", t.name, errMayNotCreate, err)
		} else if !errors.Is(err, sarama.ErrTopicAlreadyExists) {
			return false, fmt.Errorf("create topic %q: %w", t.name, err)
		}
	} else if err != nil {
		return false, err
	}
	if allowLoss {
		return true, nil
	}
	return t.checkSettings()
}

func (t topic) create() error {
	admin, err := sarama.NewClusterAdminFromClient(t.client)
	if err != nil {
		return err
	}
	return admin.CreateTopic(t.name, &sarama.TopicDetail{
		NumPartitions: -1, ReplicationFactor: -1,
		ConfigEntries: map[string]*string{"cleanup.policy": new("delete")}, // the cluster's default may be compact
	}, false)
}

// settings returns the topic's settings, or nil if they cannot be read. Reading needs the permission DescribeConfigs,
// which producers and consumers often lack, and some compatible servers do not support it.
func (t topic) settings() map[string]string {
	admin, err := sarama.NewClusterAdminFromClient(t.client)
	if err != nil {
		return nil
	}
	results, err := admin.DescribeConfigs([]*sarama.ConfigResource{{Type: sarama.TopicResource, Name: t.name}}, sarama.DescribeConfigsOptions{})
	if err != nil || len(results) != 1 {
		return nil
	}
	settings := map[string]string{}
	for _, entry := range results[0].Configs {
		settings[entry.Name] = entry.Value
	}
	return settings
}

// lossesOf lists the settings under which a topic deletes unread or confirmed messages.
func lossesOf(settings map[string]string) (losses []broker.Loss) {
	report := func(refuse bool, remedy, format string, args ...any) {
		losses = append(losses, broker.Loss{Cause: "the Kafka topic has " + fmt.Sprintf(format, args...), Remedy: remedy, Refuse: refuse})
	}
	if policy := settings["cleanup.policy"]; strings.Contains(policy, "compact") {
		report(true, "set cleanup.policy=delete", "cleanup.policy=%s, which keeps only the last message of each store partition", policy)
	}
	if ms, err := strconv.ParseInt(settings["retention.ms"], 10, 64); err == nil && ms >= 0 && ms < broker.MinAge.Milliseconds() {
		// A rebalance can take a minute.
		report(ms < time.Minute.Milliseconds(), "raise retention.ms to a day or more", "retention.ms=%d, which also deletes unread messages", ms)
	}
	if limit, err := strconv.ParseInt(settings["retention.bytes"], 10, 64); err == nil && limit >= 0 {
		report(false, "set retention.bytes=-1", "retention.bytes=%d, which also deletes unread messages", limit)
	}
	if settings["unclean.leader.election.enable"] == "true" {
		report(false, "disable unclean leader election", "unclean.leader.election.enable=true, so an election can discard confirmed messages")
	}
	return losses
}

func (t topic) checkSettings() (verified bool, err error) {
	settings := t.settings()
	err = broker.RefusalWithOptOut(lossesOf(settings))
	return err == nil && len(settings) > 0, err
}

// fetch returns the first record batches from an offset on, including the transaction markers that consumers never see.
func (t topic) fetch(partition int32, offset int64) ([]*sarama.Records, error) {
	leader, err := t.client.Leader(t.name, partition)
	if err != nil {
		return nil, err
	}
	const size = 64 << 10 // a larger first batch is returned too
	request := &sarama.FetchRequest{Version: 4, MaxBytes: size, SessionEpoch: -1}
	if t.client.Config().Version.IsAtLeast(sarama.V2_1_0_0) {
		request.Version = 10 // for zstd
	}
	request.AddBlock(t.name, partition, offset, size, -1)
	response, err := leader.Fetch(request)
	if err != nil {
		return nil, err
	}
	switch block := response.GetBlock(t.name, partition); {
	case block == nil:
		return nil, sarama.ErrIncompleteResponse
	case block.Err != sarama.ErrNoError:
		return nil, block.Err
	default:
		return block.RecordsSet, nil
	}
}

// checkPermissions fails if the user may not read the topic or find the group. A subscriber would retry either error
// forever.
func (t topic) checkPermissions(group string) error {
	if _, err := t.fetch(0, 0); errors.Is(err, sarama.ErrTopicAuthorizationFailed) {
		return fmt.Errorf("grant Read on topic %q: %w", t.name, err)
	}
	if group != "" {
		if err := t.client.RefreshCoordinator(group); errors.Is(err, sarama.ErrGroupAuthorizationFailed) {
			return fmt.Errorf("grant Read on group %q: %w", group, err)
		}
	}
	return nil
}

// Audit implements [broker.Auditor].
func (d *driver) Audit(ctx context.Context, name, durable string) ([]broker.Loss, error) {
	losses := d.losses.Last(name, durable)
	err := connect(ctx, d.servers, d.settings).withTopic(TopicName(name), func(t topic) error {
		if err := t.find(); errors.Is(err, sarama.ErrUnknownTopicOrPartition) {
			return nil
		} else if err != nil {
			return err
		}
		settings := t.settings()
		if len(settings) == 0 {
			losses = slices.Insert(losses, 0, broker.Loss{
				Cause:  "the Kafka topic's settings cannot be read, so compaction is noticed only after it has deleted messages",
				Remedy: "grant DescribeConfigs on the topic", Unknown: true,
			})
		}
		losses = append(losses, lossesOf(settings)...)
		if replicas, _ := t.client.Replicas(t.name, 0); len(t.client.Brokers()) >= 3 && (len(replicas) == 1 || settings["min.insync.replicas"] == "1") {
			losses = append(losses, broker.Loss{
				Cause: "the Kafka topic confirms messages that only one server has", Remedy: "use three replicas and min.insync.replicas=2",
			})
		}
		return nil
	})
	return losses, err
}
