package sqlqueue

import (
	"context"
	"testing"
	"time"

	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/outbox/sqlqueue"
)

var (
	defaults = adaptertest.With(sqlqueue.New, sqlqueue.Config{})
	clients  = defaults.Clients(sqlqueue.Classify, nil)
)

func TestMain(m *testing.M) { brokertest.Main(m, clients) }

// server is the broker's PostgreSQL server. It is separate from the store's, so that killing it leaves the store
// running.
type server struct{ *pgserver.Server }

func serve(t *testing.T) server {
	t.Helper()
	s, err := pgserver.Start(t.Context(), pgserver.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return server{s}
}

func (b server) Address() string { return b.URL() }

func (b server) Restart() error {
	if err := b.Kill(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return b.Server.Restart(ctx)
}

func TestTorture(t *testing.T) {
	brokertest.Torture(t, clients, serve(t))
}
