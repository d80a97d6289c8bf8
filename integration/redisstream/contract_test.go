package redisstream

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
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

func TestSubscriptionContinuesWhenTheServerLosesItsData(t *testing.T) {
	s := serve(t, "--appendonly", "no")
	b := defaults.Broker(t, s.Address())
	messages := adaptertest.Subscribe(t, b.Durable("stock"), "orders")
	adaptertest.Expect(t, messages, adaptertest.Send(t, b, "orders")).Ack()
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
	adaptertest.Expect(t, messages, adaptertest.Send(t, b, "orders")).Ack()
	if got := adaptertest.Audit(t, b, "orders"); !strings.Contains(got, `has lost group "stock"`) || !strings.Contains(got, "appendonly no") {
		t.Errorf("findings: %q", got)
	}
}

func TestContractWithWatermill(t *testing.T) {
	s := serve(t)
	adaptertest.Watermill(t, adaptertest.Server{Open: defaults, URL: "redis://" + s.Address()}, s.Restart)
}
