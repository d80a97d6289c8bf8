package consumer

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// stuckWriter blocks every write until it is closed.
type stuckWriter chan struct{}

func (w stuckWriter) Write(p []byte) (int, error) {
	<-w
	return len(p), nil
}

// Projections, the relay and the dispatcher all end through lease.Run, which waits at most two seconds for a worker.
// This worker is stuck in its first log line. It has no database, so the test runs in fake time.
func TestShutdownWaitsAtMostTwoSeconds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg, err := pgxpool.ParseConfig("host=127.0.0.1")
		livetest.Check(t, err)
		cfg.ConnConfig.DialFunc = func(context.Context, string, string) (net.Conn, error) {
			return nil, errors.New("there is no database")
		}
		pool, err := service.Open(livetest.Connect(t, cfg), cfg, service.MinConns)
		livetest.Check(t, err)
		defer pool.Close()
		stuck := make(stuckWriter)
		defer close(stuck)
		worker := lease.NewWorker(lease.Spec{Ref: registry.Ref(testRef)}, lease.Config{Lease: time.Hour, Logger: slog.New(slog.NewTextHandler(stuck, nil))})

		const runFor = 100 * time.Millisecond
		ctx, cancel := context.WithTimeout(t.Context(), runFor)
		defer cancel()
		began := time.Now()
		hung := lease.Run(ctx, pool, worker)
		if took := time.Since(began) - runFor; len(hung) != 1 || took > 2*time.Second {
			t.Errorf("got the hung workers %v after %v, want one within 2s", hung, took)
		}
	})
}
