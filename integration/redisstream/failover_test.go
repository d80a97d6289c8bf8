package redisstream

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/redisstream"
)

// The old primary becomes a replica and keeps its connections. Only new ones reach the new primary, as after a change in DNS.
func TestBatchFollowsAFailover(t *testing.T) {
	t.Parallel()
	for name, pipelinePool := range map[string]int{"default": 0, "with a pool for pipelines": 5} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			old, next := start(t), start(t)
			var primary atomic.Pointer[admin]
			primary.Store(&old)
			b := old.broker(redisstream.Config{Configure: func(o *redis.Options) {
				o.PipelinePoolSize = pipelinePool
				o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
					return new(net.Dialer).DialContext(ctx, network, primary.Load().Options().Addr)
				}
			}})
			livetest.Check(t, b.Publish("before", newMessages(10, 10)...))

			demote := func(server, to admin) {
				host, port, err := net.SplitHostPort(to.Options().Addr)
				livetest.Check(t, err)
				to.do("REPLICAOF", "NO", "ONE")
				server.do("REPLICAOF", host, port)
			}
			demote(old, next)
			primary.Store(&next)
			sent := newMessages(400, 10)
			for i := range 40 {
				livetest.Check(t, b.Publish("orders", sent[10*i:10*i+10]...))
			}
			next.wantOnly("orders", sent)
			if n := next.transactions(); n < 39 {
				t.Errorf("the new primary got %d transactions, want one for each batch after the first", n)
			}

			demote(next, old) // the address now leads to a replica
			if err := b.Publish("orders", newMessages(10, 10)...); !redis.IsReadOnlyError(err) || b.Classify(err) != eventstore.Environment {
				t.Errorf("got %v, want READONLY as a failure of the environment", err)
			}
			primary.Store(&old)
			sent = newMessages(10, 10)
			livetest.Check(t, b.Publish("after", sent...))
			old.wantOnly("after", sent)
		})
	}
}
