package e2e_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// appendCutConn loses the confirmations of the next appends of a payment, after the server has committed them.
type appendCutConn struct {
	net.Conn
	cuts      *atomic.Int32
	appending atomic.Bool
}

func (c *appendCutConn) Write(p []byte) (int, error) {
	c.appending.Store(bytes.Contains(p, []byte("order.paid")))
	return c.Conn.Write(p)
}

func (c *appendCutConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.appending.Load() && bytes.HasSuffix(p[:n], []byte("Z\x00\x00\x00\x05I")) && c.cuts.Add(-1) >= 0 {
		return 0, errors.Join(io.ErrUnexpectedEOF, c.Conn.Close())
	}
	return n, err
}

func TestSendWithoutKeyTakesEffectOnceWithoutAnOutcome(t *testing.T) {
	t.Parallel()
	for _, tenants := range []bool{false, true} {
		t.Run(fmt.Sprint("tenants=", tenants), func(t *testing.T) {
			t.Parallel()
			testSendWithoutKey(t, tenants)
		})
	}
}

func testSendWithoutKey(t *testing.T, tenants bool) {
	var cuts atomic.Int32
	pool := pgtest.New(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) {
		c.ConnConfig.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) { // above TLS
			return &appendCutConn{Conn: conn, cuts: &cuts}, nil
		}
	}))
	newApp := apptest.New
	if tenants {
		newApp = apptest.NewWithTenants
	}
	app := newApp(t, pool, func(app *daybook.App) { apptest.RegisterOrders(app) })
	ctx := t.Context()
	livetest.Check(t, app.Migrate(ctx))
	if tenants {
		ctx = apptest.AddTenant(t, app, "acme")
	}
	_, err := app.Send(ctx, "1", apptest.Place{Cents: 1}, bus.WithKey("k"))
	livetest.Check(t, err)

	cuts.Store(7) // more than a repository resends by itself
	reply, err := app.Send(ctx, "1", apptest.Pay{})
	if err != nil || reply.Version != 2 || reply.Token.IsZero() || cuts.Load() > 0 {
		t.Fatalf("got %+v, %v with %d cuts left; want version 2 and a token after all cuts", reply, err, cuts.Load())
	}
	if got := livetest.QueryColumn[string](t, pool, `SELECT type FROM daybook.events`); len(got) != 2 {
		t.Errorf("got events %q, want two", got)
	}
	if got := livetest.QueryColumn[string](t, pool, `SELECT key FROM daybook.outcomes`); !slices.Equal(got, []string{"k"}) {
		t.Errorf("got outcomes for %q, want only the sender's key", got)
	}
}
