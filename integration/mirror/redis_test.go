package mirror

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"os/exec"
	"strconv"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
)

// serveRedis starts a server that keeps what it has acknowledged through a kill.
func serveRedis(t *testing.T) (brokertest.Server, *redis.Client) {
	dir, address := t.TempDir(), brokertest.FreeAddress(t)
	client := redis.NewClient(&redis.Options{Addr: address})
	t.Cleanup(func() { _ = client.Close() })
	program := brokertest.Installed(t, "redis-server", "apt-get install redis-server")
	host, port, _ := net.SplitHostPort(address)
	command := func() *exec.Cmd {
		return exec.Command(program, "--bind", host, "--port", port, "--dir", dir, "--appendonly", "yes", "--appendfsync", "always")
	}
	return brokertest.ServeCommand(t, dir, address, command, func(ctx context.Context, _ string) error { return client.Ping(ctx).Err() }), client
}

func TestCacheEqualsItsViewThroughRestarts(t *testing.T) {
	t.Parallel()
	server, client := serveRedis(t)
	cache := projection.NewMirror("cache", apptest.OrderStatus, func(ctx context.Context, batch []projection.Change[string, apptest.Order]) error {
		pipe := client.TxPipeline()
		for _, c := range batch {
			if c.Deleted {
				pipe.HDel(ctx, "orders", c.Key)
			} else {
				pipe.HSet(ctx, "orders", c.Key, c.State.Status)
			}
		}
		_, err := pipe.Exec(ctx)
		return err
	})
	pool := pgtest.New(t, pgtest.WithShortCaches())
	var apps [2]*daybook.App
	for i := range apps {
		app := daybook.New(pool, daybook.Config{Accept: []string{"deletion-unchecked:saga-checkout"}, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
		t.Cleanup(app.Close)
		apptest.RegisterShop(app)
		app.Mirror(cache)
		apps[i] = apptest.Start(t, app)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*livetest.Timeout)
	defer cancel()

	want := map[string]string{}
	for n := range 150 {
		if n%50 == 10 {
			server.(brokertest.Killer).Kill()
		}
		id := strconv.Itoa(n)
		reply := apptest.PlaceOrder(t, apps[n%2], id)
		want[id] = "shipped"
		_, err := apptest.OrderStatus.Get(ctx, pool, id, projection.AtLeast(reply.Token), projection.Within(livetest.Timeout))
		livetest.Check(t, err)
		if n%50 == 40 {
			livetest.Check(t, server.Restart())
			livetest.Check(t, cache.WaitFor(ctx, pool, reply.Token))
			livetest.Check(t, client.HGet(ctx, "orders", id).Err())
		}
	}
	wantCached := func(after string) {
		t.Helper()
		if got, err := client.HGetAll(ctx, "orders").Result(); err != nil || !maps.Equal(got, want) {
			t.Fatalf("after %s, the cache has %d of %d orders (error %v): %v", after, len(got), len(want), err, got)
		}
	}
	livetest.Check(t, apps[0].WaitIdle(ctx))
	wantCached("the restarts")

	_, err := apps[0].DeleteStream(ctx, apptest.OrderType.Stream("7"), "test", "request")
	livetest.Check(t, err)
	delete(want, "7")
	wantCached("a deletion")

	livetest.Check(t, client.FlushAll(ctx).Err())
	livetest.Check(t, cache.Resend(ctx, pool))
	livetest.Check(t, apps[1].WaitIdle(ctx))
	wantCached("Resend")
}
