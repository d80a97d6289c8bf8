package tenants

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// shardsLink is the network between a pool and its server.
type shardsLink struct {
	mu     sync.Mutex
	cut    bool
	frozen chan struct{} // closed by restore
	conns  []net.Conn
}

// shardsLinked returns a pool that reaches the database of pool through a link.
func shardsLinked(t *testing.T, pool *pgxpool.Pool) (*pgxpool.Pool, *shardsLink) {
	link, cfg := new(shardsLink), pool.Config()
	dial := cfg.ConnConfig.DialFunc
	cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		link.mu.Lock()
		defer link.mu.Unlock()
		if link.cut {
			return nil, errors.New("connection refused")
		}
		server, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		client, proxy := net.Pipe()
		link.conns = append(link.conns, server)
		go func() { _, _ = io.Copy(server, proxy); _ = server.Close() }()
		go func() { _, _ = io.Copy(shardsAnswers{proxy, link}, server); _ = proxy.Close() }()
		return shardsConn{client}, nil
	}
	return livetest.Connect(t, cfg), link
}

// shardsConn reports a closed pipe as a socket would.
type shardsConn struct{ net.Conn }

func (c shardsConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if errors.Is(err, io.ErrClosedPipe) {
		err = &net.OpError{Op: "write", Net: "tcp", Err: syscall.EPIPE}
	}
	return n, err
}

// shardsAnswers holds back the server's answers while the link is frozen.
type shardsAnswers struct {
	to   io.Writer
	link *shardsLink
}

func (a shardsAnswers) Write(p []byte) (int, error) {
	a.link.mu.Lock()
	frozen := a.link.frozen
	a.link.mu.Unlock()
	if frozen != nil {
		<-frozen
	}
	return a.to.Write(p)
}

func (l *shardsLink) refuse() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cut = true
	for _, conn := range l.conns {
		_ = conn.Close()
	}
}

func (l *shardsLink) hang() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.frozen = make(chan struct{})
}

func (l *shardsLink) restore() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cut = false; l.frozen != nil {
		close(l.frozen)
		l.frozen = nil
	}
}

func shardsProbe(h http.Handler) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
	return w
}

func shardsWantState(t *testing.T, s *daybook.Shards, state, reason string) {
	t.Helper()
	var h eventstore.Health
	livetest.Eventually(t, "the shards are ready and "+state, func() bool {
		h = s.Health(t.Context())
		return h.Ready && h.State == state && strings.Contains(h.Reason, reason)
	}, func() string { return h.State + ": " + h.Reason })
}

// shardsCheckout queues a command, and waits until a worker has executed it.
func shardsCheckout(t *testing.T, s *daybook.Shards, tenant, id string) {
	t.Helper()
	ctx := daybook.WithTenant(t.Context(), tenant)
	_, err := s.Enqueue(ctx, id, apptest.Place{Cents: 500})
	livetest.Check(t, err)
	_, pool, err := s.For(ctx)
	livetest.Check(t, err)
	livetest.Until(t, pool, "the queued command runs", `SELECT EXISTS (SELECT FROM daybook.events WHERE stream_id = $1)`, "order-"+tenant+"/"+id)
}

func TestShardsShowAnIncident(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools := shardsPools{"s1": pgtest.New(t), "s2": pgtest.New(t)}
	first := shardsNew(t, pools, shardsOrders)
	livetest.Check(t, first.Migrate(t.Context()))
	livetest.Check(t, first.Run(t.Context(), func(context.Context) error { return nil }))
	livetest.Exec(t, pools["s2"], "ALTER SEQUENCE daybook.log_position CACHE 10")

	s := daybook.NewShards(pools, daybook.Config{Logger: new(livetest.LogBuffer).Logger()}, shardsOrders)
	livetest.Start(t, func(ctx context.Context) error { return s.Run(ctx) })
	shardsWantState(t, s, "critical", "shard s2: ")
}

// The failing shard holds the directory.
func TestShardsOutage(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, fail := range map[string]func(*shardsLink){"refused": (*shardsLink).refuse, "silent": (*shardsLink).hang} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := t.Context()
			p1, link := shardsLinked(t, pgtest.New(t))
			pools := shardsPools{"s1": p1, "s2": pgtest.New(t)}
			setup := shardsNew(t, pools, shardsOrders)
			livetest.Check(t, errors.Join(setup.Migrate(ctx), setup.Add(ctx, "down", "s1"), setup.Add(ctx, "up", "s2")))
			setup.Close()

			var log livetest.LogBuffer
			s := daybook.NewShards(pools, daybook.Config{Logger: log.Logger()}, shardsOrders)
			defer link.restore()
			fail(link)
			stop := livetest.Start(t, func(ctx context.Context) error { return s.Run(ctx) })
			wantOutage := func(id string) {
				t.Helper()
				shardsCheckout(t, s, "up", id)
				livetest.Check(t, s.Add(ctx, "up", "s2"))
				var wg sync.WaitGroup
				wg.Go(func() { wantIs(t, shardsPlace(ctx, s, "nobody", id), eventstore.ErrUnavailable) })
				wg.Go(func() {
					err := s.Migrate(ctx)
					wantIs(t, err, eventstore.ErrUnavailable)
					if err != nil && (strings.Count(err.Error(), `shard "s1"`) != 1 || strings.Contains(err.Error(), `shard "s2"`)) {
						t.Errorf("Migrate does not name exactly the failed shard: %v", err)
					}
				})
				defer wg.Wait()
				livetest.Eventually(t, "the process is ready without the shard", func() bool {
					probe := shardsProbe(s.Readiness())
					return probe.Code == http.StatusOK && strings.Contains(probe.Body.String(), `"shard s1","ok":false`)
				})
			}
			wantOutage("1")
			shardsWantState(t, s, "degraded", "shard s1")
			apptest.WantError(t, errors.New(log.String()), `msg="the shard cannot start; retrying" shard=s1`)

			link.restore()
			shardsWantState(t, s, "running", "")
			shardsCheckout(t, s, "down", "1")
			livetest.Check(t, s.WaitIdle(ctx))

			fail(link)
			wantOutage("2")
			link.restore()
			livetest.Eventually(t, "the tenant is served again", func() bool { return shardsPlace(ctx, s, "down", "2") == nil })

			link.refuse()
			stop() // the shutdown is clean without the shard
		})
	}
}
