package jetstream

import (
	"context"
	"testing"

	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/outbox/jetstream"
)

var (
	defaults = adaptertest.With(jetstream.New, jetstream.Config{})
	clients  = defaults.Clients(jetstream.Classify, serve)
)

func TestMain(m *testing.M) {
	runNode()
	brokertest.Main(m, clients)
}

func TestTorture(t *testing.T) {
	s := brokertest.Serve(t, func(ctx context.Context, address string) error { return ready(ctx, "nats://"+address) })
	brokertest.Torture(t, clients, s)
}
