package delivery

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestSubscriptionReadsUnroutedEventsFromTheLog(t *testing.T) {
	t.Parallel()
	for seed := range uint64(testscale.N(400)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(seed, 2))
				rows, log, broker := newFakeRows(4), newFakeRows(4), newFakeBroker()
				events := someMessages(random, "test", 4, 300)
				unrouted := map[int64]bool{}
				for range 1 + random.IntN(20) {
					unrouted[events[random.IntN(len(events)-1)].Position.Ordinal()] = true
				}
				isUnrouted := func(m eventstore.OutboxMessage) bool { return unrouted[m.Position.Ordinal()] }
				s := newTestSubscription(t, rows, broker, SubscriptionConfig{
					Buffer: 1 + random.IntN(50), CatchUp: newTestSubscription(t, log, broker, SubscriptionConfig{}),
					Unrouted: func(_ context.Context, _ *pgxpool.Pool, after, through int64) (found bool, _ error) {
						for position := range unrouted {
							found = found || after < position && position <= through
						}
						return found, nil
					},
				})
				sent := unreliably(random, published(rows, slices.DeleteFunc(slices.Clone(events), isUnrouted)))
				runInBackground(t, func(ctx context.Context) {
					<-broker.subs
					left := events
					commitThrough := func(end eventstore.Position) {
						for ; len(left) > 0 && !left[0].Position.After(end); left = left[1:] {
							if log.add(left[0]); !isUnrouted(left[0]) {
								rows.add(left[0])
							}
						}
					}
					for i, m := range sent {
						commitThrough(position(t, m))
						if broker.send(ctx, m); i%10 == 9 {
							backoff.Sleep(ctx, time.Millisecond)
						}
					}
					commitThrough(events[len(events)-1].Position)
				})
				var consumers sync.WaitGroup
				for _, limit := range []int{1 + random.IntN(5), 40} {
					consumers.Go(func() {
						f := &follower{t: t, partitions: 4}
						if err := f.follow(t.Context(), s, limit, f.has(events)); err != nil {
							t.Error(err)
						}
						f.checkEvents(events)
					})
				}
				consumers.Wait()
			})
		})
	}
}
