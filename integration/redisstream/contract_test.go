package redisstream

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/integration/internal/topictest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/redisstream"
)

func TestContract(t *testing.T) {
	cert, key, clientTLS := adaptertest.TLSFiles(t)
	address := brokertest.FreeAddress(t)
	_, port, _ := strings.Cut(address, ":")
	serve(t, "--tls-port", port, "--tls-cert-file", cert, "--tls-key-file", key, "--tls-auth-clients", "no",
		"--user", "app", "on", ">p@ss/1", "~*", "+@all")
	open := adaptertest.With(redisstream.New, redisstream.Config{TLS: clientTLS, MaxMessageBytes: 100_000})
	adaptertest.Run(t, open, "rediss://app:p%40ss%2F1@"+address+"/2")
}

func TestSubscriptionEndsWhenTheServerLosesItsData(t *testing.T) {
	s := serve(t, "--appendonly", "no")
	b := defaults.Broker(t, s.Address())
	messages := adaptertest.Subscribe(t, b.Durable("stock"), "orders")
	adaptertest.Expect(t, messages, adaptertest.Send(t, b, "orders")).Ack()
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-messages:
	case <-time.After(livetest.Timeout):
		t.Fatal("the subscription outlived its consumer group")
	}
	if got := adaptertest.Audit(t, b, "orders"); !strings.Contains(got, `has lost group "stock"`) || !strings.Contains(got, "appendonly no") {
		t.Errorf("findings: %q", got)
	}
	msg := adaptertest.Send(t, b, "orders")
	adaptertest.Expect(t, adaptertest.Subscribe(t, b.Durable("stock"), "orders"), msg).Ack()
}

func TestDeprecatedSubscriber(t *testing.T) {
	address := serve(t).Address()
	s, err := NewSubscriber(address)
	if err != nil {
		t.Fatal(err)
	}
	topictest.Run(t, defaults.Broker(t, address), s)
}
