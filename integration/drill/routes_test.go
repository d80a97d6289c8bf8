//go:build unix

package drill

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/projection"
)

// callerTimeout limits the requests that wait for a result.
const callerTimeout = 5 * time.Second

// front answers the requests of a shop.
type front struct {
	shop
	app  *daybook.App
	pool *pgxpool.Pool

	mu     sync.Mutex
	leaked []*pgxpool.Conn
}

func (s shop) routes(app *daybook.App, pool *pgxpool.Pool) http.Handler {
	f, mux := &front{shop: s, app: app, pool: pool}, http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.Handler())
	mux.HandleFunc("GET /health", func(w http.ResponseWriter, r *http.Request) { _ = json.NewEncoder(w).Encode(app.Health(r.Context())) })
	mux.HandleFunc("POST /{action}/{id}", func(w http.ResponseWriter, r *http.Request) {
		if err := f.act(r.Context(), r.PathValue("action"), r.PathValue("id")); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	return mux
}

func (f *front) act(ctx context.Context, action, id string) (err error) {
	switch action {
	case "place":
		_, err = f.app.Send(ctx, id, apptest.Place{Cents: 500})
	case "quote":
		_, err = f.app.Send(ctx, id, Quote{})
	case "register":
		_, err = f.app.Send(ctx, id, Register{id})
	case "receipt":
		var command bus.Command
		if command, err = f.app.Bus().Prepare(ctx, SendReceipt{}); err == nil {
			_, err = f.app.Queue().Enqueue(ctx, command)
		}
	default:
		ctx, cancel := context.WithTimeout(ctx, callerTimeout)
		defer cancel()
		err = f.actAndWait(ctx, action, id)
	}
	return err
}

func (f *front) actAndWait(ctx context.Context, action, id string) (err error) {
	var reply bus.Reply
	switch action {
	case "invoice":
		if err = f.leak(ctx); err == nil {
			_, err = f.invoices().Get(ctx, f.pool, id)
		}
	case "buy":
		if reply, err = f.app.Send(ctx, id, apptest.Place{Cents: 500}, bus.WithKey(id)); err == nil {
			_, err = f.invoices().Get(ctx, f.pool, id, projection.AtLeast(reply.Token))
		}
	case "join":
		if reply, err = f.app.Send(ctx, id, Register{id}); err == nil {
			_, err = f.customers().Get(ctx, f.pool, id, projection.AtLeast(reply.Token))
		}
	case "mail":
		err = f.mail(ctx, id)
	}
	return err
}

// mail enqueues a command, and waits until it is done.
func (f *front) mail(ctx context.Context, id string) error {
	operation, err := f.app.Enqueue(ctx, id, SendReceipt{})
	if err != nil {
		return err
	}
	var last bus.Operation
	for last, err = range f.app.Queue().Watch(ctx, "", operation) {
	}
	if err == nil && last.State != bus.OperationDone {
		err = fmt.Errorf("the command is %s: %s", last.State, last.Reason)
	}
	return err
}

// leak takes all connections of the pool while the fault poolLeaks lasts, and returns them afterwards.
func (f *front) leak(ctx context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.has(poolLeaks) {
		for _, conn := range f.leaked {
			conn.Release()
		}
		f.leaked = nil
		return nil
	}
	for len(f.leaked) < int(f.pool.Config().MaxConns) {
		conn, err := f.pool.Acquire(ctx)
		if err != nil {
			return err
		}
		f.leaked = append(f.leaked, conn)
	}
	return nil
}
