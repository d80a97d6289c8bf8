package kafka

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/kafka"
)

// securedCluster is a cluster of three nodes with SASL and ACLs. Its users are admin, reader, writer and groupless.
type securedCluster struct {
	*kfake.Cluster
	t *testing.T
}

func startSecured(t *testing.T, options ...kfake.Opt) securedCluster {
	allow := func(resource kmsg.ACLResourceType, operation kmsg.ACLOperation) kfake.ACL {
		return kfake.ACL{Resource: resource, Name: "*", Pattern: kmsg.ACLResourcePatternTypeLiteral, Operation: operation, Allow: true}
	}
	readTopics := allow(kmsg.ACLResourceTypeTopic, kmsg.ACLOperationRead)
	cluster, err := kfake.NewCluster(append(options,
		kfake.NumBrokers(3), kfake.DefaultNumPartitions(3), kfake.EnableSASL(), kfake.EnableACLs(), kfake.Superuser("PLAIN", "admin", "secret"),
		kfake.User("PLAIN", "reader", "secret", readTopics, allow(kmsg.ACLResourceTypeGroup, kmsg.ACLOperationRead)),
		kfake.User("PLAIN", "writer", "secret", allow(kmsg.ACLResourceTypeTopic, kmsg.ACLOperationWrite)),
		kfake.User("PLAIN", "groupless", "secret", readTopics))...)
	livetest.Check(t, err)
	t.Cleanup(cluster.Close)
	return securedCluster{cluster, t}
}

func (c securedCluster) url(user string) string {
	return "kafka://" + user + ":secret@" + c.ListenAddrs()[0]
}

// shortPolls lets a subscription end sooner.
func shortPolls(s *sarama.Config) { s.Consumer.MaxWaitTime = 20 * time.Millisecond }

var withShortPolls = adaptertest.With(kafka.New, kafka.Config{Configure: shortPolls})

func (c securedCluster) as(user string) outbox.Broker { return withShortPolls.Broker(c.t, c.url(user)) }

func (c securedCluster) settings() *sarama.Config {
	s := sarama.NewConfig()
	s.Net.SASL.Enable, s.Net.SASL.User, s.Net.SASL.Password = true, "admin", "secret"
	s.Producer.Return.Successes = true
	return s
}

func (c securedCluster) setPolicy(topic, policy string) {
	admin, err := sarama.NewClusterAdmin(c.ListenAddrs(), c.settings())
	livetest.Check(c.t, err)
	defer admin.Close()
	livetest.Check(c.t, admin.IncrementalAlterConfig(sarama.TopicResource, topic,
		map[string]sarama.IncrementalAlterConfigsEntry{"cleanup.policy": {Operation: sarama.IncrementalAlterConfigsOperationSet, Value: &policy}}, false))
}

// denyRead adds or removes a rule that forbids the user reader to read a topic.
func (c securedCluster) denyRead(t *testing.T, topic string, deny bool) {
	admin, err := sarama.NewClusterAdmin(c.ListenAddrs(), c.settings())
	livetest.Check(t, err)
	defer admin.Close()
	if deny {
		err = admin.CreateACLs([]*sarama.ResourceAcls{{
			Resource: sarama.Resource{ResourceType: sarama.AclResourceTopic, ResourceName: topic, ResourcePatternType: sarama.AclPatternLiteral},
			Acls:     []*sarama.Acl{{Principal: "User:reader", Host: "*", Operation: sarama.AclOperationRead, PermissionType: sarama.AclPermissionDeny}},
		}})
	} else {
		_, err = admin.DeleteACL(sarama.AclFilter{
			ResourceType: sarama.AclResourceTopic, ResourceName: &topic, ResourcePatternTypeFilter: sarama.AclPatternLiteral,
			Operation: sarama.AclOperationRead, PermissionType: sarama.AclPermissionDeny,
		}, false)
	}
	livetest.Check(t, err)
}

func TestFaults(t *testing.T) {
	t.Parallel()
	c := startSecured(t)
	adaptertest.Faults(t, adaptertest.Server{
		Open: withShortPolls, URL: c.url("admin"),
		Consumer: func(*testing.T, string, string) string { return c.url("reader") },
		Foreign: func(t *testing.T, topic string) int {
			p, err := sarama.NewSyncProducer(c.ListenAddrs(), c.settings())
			livetest.Check(t, err)
			defer p.Close()
			records := []*sarama.ProducerMessage{
				{Topic: topic, Value: sarama.StringEncoder("hello")},
				{Topic: topic, Key: sarama.StringEncoder("tombstone")},
				{Topic: topic, Value: sarama.ByteEncoder{0, 0xff}, Headers: []sarama.RecordHeader{{Key: []byte{0, 0xff}, Value: []byte{0xfe, 0}}, {}}},
			}
			livetest.Check(t, p.SendMessages(records))
			return len(records)
		},
		Refusals: []adaptertest.Refusal{{Name: "acl", Cause: "not authorized", Prepare: func(t *testing.T, topic string) (string, func(bool)) {
			return c.url("reader"), func(refused bool) { c.denyRead(t, topic, refused) }
		}}},
		Proxied: func(t *testing.T, p *adaptertest.Proxy) outbox.Broker {
			return adaptertest.With(kafka.New, kafka.Config{Configure: func(s *sarama.Config) {
				s.Net.Proxy.Enable, s.Net.Proxy.Dialer = true, p
			}}).Broker(t, c.url("admin"))
		},
	})
}

func TestCloseLeavesNothingBehindOnAFrozenCluster(t *testing.T) {
	c, p := startSecured(t), adaptertest.NewProxy(t)
	b := adaptertest.With(kafka.New, kafka.Config{Configure: func(s *sarama.Config) {
		s.Net.Proxy.Enable, s.Net.Proxy.Dialer = true, p
		s.Net.ReadTimeout = time.Hour // Close must not wait for the driver to give up
		s.Net.WriteTimeout = time.Hour
	}}).Broker(t, c.url("admin"))
	adaptertest.RoundTrip(t, b, "orders")
	adaptertest.Next(t, adaptertest.Subscribe(t, b.Durable("stock"), "orders"))
	p.Freeze()
	for range 1100 { // more than the driver keeps in flight
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		msg := brokertest.Message(1)
		msg.SetContext(ctx)
		brokertest.Refused(t, b, "orders", msg, "deadline", b.Classify, eventstore.Environment)
		cancel()
	}
	closed := make(chan error, 1)
	go func() { closed <- b.Close() }()
	livetest.Eventually(t, "Close returns", func() bool { return len(closed) > 0 })
	livetest.Check(t, <-closed)
	stacks := func() string {
		buffer := make([]byte, 8<<20)
		return string(buffer[:runtime.Stack(buffer, true)])
	}
	livetest.Eventually(t, "the clients end", func() bool { return !strings.Contains(stacks(), "IBM/sarama") }, stacks)
}

func TestMissingRightsAreNamed(t *testing.T) {
	t.Parallel()
	c := startSecured(t, kfake.SeedTopics(1, "orders"))
	adaptertest.ExpectSubscribeError(t, c.as("writer"), "orders", `grant Read on topic "orders"`)
	adaptertest.ExpectSubscribeError(t, c.as("groupless").Durable("stock"), "orders", `grant Read on group "orders.stock"`)
	adaptertest.ExpectSubscribeError(t, c.as("reader"), "missing", `create topic "missing"`)
	adaptertest.Expect(t, adaptertest.Subscribe(t, c.as("groupless"), "orders"), adaptertest.Send(t, c.as("writer"), "orders")).Ack()
}

func TestRefusedGroupIsJoinedWithPauses(t *testing.T) {
	t.Parallel()
	// Watermill passes only the first of these errors to its logger.
	for _, refusal := range []sarama.KError{sarama.ErrInconsistentGroupProtocol, sarama.ErrUnknown} {
		c := startSecured(t, kfake.SeedTopics(1, "orders"))
		const refusals = 6
		joins, refused := make(chan time.Time, refusals), 0
		c.ControlKey(kmsg.JoinGroup.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
			if refused++; refused > refusals {
				return nil, nil, false
			}
			c.KeepControl()
			joins <- time.Now()
			response := request.ResponseKind().(*kmsg.JoinGroupResponse)
			response.ErrorCode = int16(refusal)
			return response, nil, true
		})
		messages := adaptertest.Subscribe(t, c.as("reader").Durable("stock"), "orders")
		adaptertest.Expect(t, messages, adaptertest.Send(t, c.as("writer"), "orders")).Ack()
		first, last := <-joins, time.Time{}
		for range refusals - 1 {
			last = <-joins
		}
		if took := last.Sub(first); took < 750*time.Millisecond {
			t.Errorf("%v: %d attempts took %s, want pauses that grow", refusal, refusals, took)
		}
	}
}

func TestCompactedTopicIsRefused(t *testing.T) {
	t.Parallel()
	c := startSecured(t)
	for i, policy := range []string{"compact", "compact,delete"} {
		topic, b := fmt.Sprint("orders", i), c.as("admin")
		livetest.Check(t, c.CreateTopic(topic, 1, map[string]string{"cleanup.policy": policy}))
		brokertest.Refused(t, b, topic, brokertest.Message(1), "cleanup.policy="+policy, b.Classify, eventstore.Environment)
		adaptertest.ExpectSubscribeError(t, b.Durable("stock"), topic, "cleanup.policy="+policy)
		adaptertest.RoundTrip(t, adaptertest.With(kafka.New, kafka.Config{AllowDataLoss: true}).Broker(t, c.url("admin")), topic)

		c.setPolicy(topic, "delete")
		adaptertest.ExpectAll(t, adaptertest.Subscribe(t, b.Durable("stock"), topic), adaptertest.Send(t, b, topic))
	}
}

func TestShortRetentionIsRefused(t *testing.T) {
	t.Parallel()
	c := startSecured(t)
	livetest.Check(t, c.CreateTopic("second", 1, map[string]string{"retention.ms": "1000"}))
	livetest.Check(t, c.CreateTopic("hour", 1, map[string]string{"retention.ms": "3600000"}))
	b := c.as("admin")
	brokertest.Refused(t, b, "second", brokertest.Message(1), "retention.ms=1000", b.Classify, eventstore.Environment)
	adaptertest.ExpectSubscribeError(t, b.Durable("stock"), "second", "retention.ms=1000")
	adaptertest.ExpectAll(t, adaptertest.Subscribe(t, b.Durable("stock"), "hour"), adaptertest.Send(t, b, "hour"))
}

func TestPublisherNoticesLaterCompaction(t *testing.T) {
	t.Parallel()
	c := startSecured(t)
	b := adaptertest.With(kafka.New, kafka.Config{Configure: func(s *sarama.Config) { s.Metadata.RefreshFrequency = 200 * time.Millisecond }}).Broker(t, c.url("admin"))
	adaptertest.Send(t, b, "orders")
	c.setPolicy("orders", "compact")
	livetest.Eventually(t, "publishing is refused", func() bool { return b.Publish("orders", brokertest.Message(1)) != nil })
	brokertest.Refused(t, b, "orders", brokertest.Message(1), "cleanup.policy=compact", b.Classify, eventstore.Environment)
}

// Neither user may read the topic's settings.
func TestSubscriberStopsAtCompactedRecords(t *testing.T) {
	t.Parallel()
	c := startSecured(t)
	livetest.Check(t, c.CreateTopic("orders", 1, map[string]string{"cleanup.policy": "compact"}))
	writer, reader := c.as("writer"), c.as("reader")
	if got := adaptertest.Audit(t, reader, "orders"); !strings.Contains(got, "settings cannot be read") {
		t.Errorf("findings: %q", got)
	}
	survivor := brokertest.Message(1)
	survivor.Metadata[outbox.HeaderPartition] = "1"
	brokertest.Taken(t, writer, "orders", survivor)
	for range 20 {
		adaptertest.Send(t, writer, "orders")
	}
	c.Compact()
	messages := adaptertest.Subscribe(t, reader.Durable("stock"), "orders")
	adaptertest.Expect(t, messages, survivor).Ack()
	if got := <-messages; got != nil {
		t.Fatalf("received %s from behind the gap", got.UUID)
	}
	adaptertest.ExpectSubscribeError(t, reader.Durable("stock"), "orders", `topic "orders" is compacted: partition 0 lacks the offsets 1 to`)
}

func TestTransactionMarkersAreNotCompaction(t *testing.T) {
	t.Parallel()
	c := startSecured(t, kfake.SeedTopics(1, "orders"))
	s := c.settings()
	s.Producer.Idempotent, s.Producer.RequiredAcks, s.Net.MaxOpenRequests, s.Producer.Transaction.ID = true, sarama.WaitForAll, 1, "other"
	p, err := sarama.NewSyncProducer(c.ListenAddrs(), s)
	livetest.Check(t, err)
	defer p.Close()
	livetest.Check(t, p.BeginTxn())
	_, _, err = p.SendMessage(&sarama.ProducerMessage{Topic: "orders", Value: sarama.StringEncoder("hello")})
	livetest.Check(t, err)
	livetest.Check(t, p.CommitTxn())
	after := adaptertest.Send(t, c.as("writer"), "orders")
	adaptertest.ExpectAll(t, adaptertest.Subscribe(t, c.as("reader").Durable("stock"), "orders"), after)
}

func TestAudit(t *testing.T) {
	t.Parallel()
	c := startSecured(t)
	livetest.Check(t, c.CreateTopic("safe", 1, map[string]string{"min.insync.replicas": "2"}))
	livetest.Check(t, c.CreateTopic("lossy", 1, map[string]string{"retention.ms": "60000", "retention.bytes": "1000", "cleanup.policy": "compact"}))
	if got := adaptertest.Audit(t, c.as("admin"), "safe") + adaptertest.Audit(t, c.as("admin"), "missing"); got != "" {
		t.Errorf("unexpected findings: %s", got)
	}
	got := adaptertest.Audit(t, c.as("admin"), "lossy")
	for _, want := range []string{"retention.ms=60000", "retention.bytes=1000", "cleanup.policy=compact", "only one server"} {
		if !strings.Contains(got, want) {
			t.Errorf("the findings lack %q:\n%s", want, got)
		}
	}
}

func TestDeletedUnreadMessagesAreReported(t *testing.T) {
	t.Parallel()
	c := startSecured(t, kfake.SeedTopics(1, "orders"))
	writer, reader := c.as("writer"), c.as("reader")
	stock := reader.Durable("stock")
	messages := adaptertest.Subscribe(t, stock, "orders")
	adaptertest.Expect(t, messages, adaptertest.Send(t, writer, "orders")).Ack()
	adaptertest.Expect(t, messages, adaptertest.Send(t, writer, "orders"))
	livetest.Check(t, stock.Close())
	adaptertest.Send(t, writer, "orders")
	last := adaptertest.Send(t, writer, "orders")
	livetest.Check(t, c.DeleteRecords("orders", 0, 3))
	adaptertest.Expect(t, adaptertest.Subscribe(t, reader.Durable("stock"), "orders"), last).Ack()
	if got := adaptertest.Audit(t, reader, "orders"); !strings.Contains(got, "deleted the offsets 1 to 2") {
		t.Errorf("findings: %q", got)
	}
}

func TestLeadersAndCoordinatorsMove(t *testing.T) {
	t.Parallel()
	c := startSecured(t, kfake.SeedTopics(3, "orders"))
	writer, messages := c.as("writer"), adaptertest.Subscribe(t, c.as("reader").Durable("stock"), "orders")
	for node := range int32(4) {
		adaptertest.ExpectAll(t, messages, adaptertest.Send(t, writer, "orders"), adaptertest.Send(t, writer, "orders"))
		for partition := range int32(3) {
			livetest.Check(t, c.MoveTopicPartition("orders", partition, node%3))
		}
		c.RehashCoordinators()
	}
}
