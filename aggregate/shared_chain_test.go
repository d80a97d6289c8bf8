package aggregate_test

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/snapshot"
)

// Commands that only read a stream pass its state on, and a deletion does not change its version.
func TestDeletionEndsAChainOfReaders(t *testing.T) {
	t.Parallel()
	s := newBusyShop(t)
	must[aggregate.Result[shelf]](t)(s.other.Handle(t.Context(), "hot", stock("pen")))
	report := func(id string) <-chan error {
		done := make(chan error, 1)
		decided := make(chan struct{})
		signal := sync.OnceFunc(func() { close(decided) })
		go func() {
			_, err := aggregate.Transact(t.Context(), s.store, func(w *aggregate.Work) error {
				defer signal()
				if _, err := s.shelves.In(w, "hot").State(); err != nil {
					return err
				}
				return s.shelves.In(w, id).Create(stock("report"))
			})
			done <- err
		}()
		<-decided
		return done
	}
	s.gate.closed.Store(true)
	before := report("before")
	<-s.gate.arrived
	livetest.Exec(t, s.pool, `SELECT daybook.start_deletion('shelf-hot', 'ann', 'test', NULL); SELECT daybook.delete_streams('{shelf-hot}')`)
	after := report("after")
	s.gate.open()
	<-before // it overlaps the deletion, so either result is right
	if err := <-after; !errors.Is(err, eventstore.ErrStreamDeleted) {
		t.Errorf("a command that began after the deletion got %v, want ErrStreamDeleted", err)
	}
}

// Each command is decided before the previous one commits, so no state comes from a load or from the cache.
func TestSnapshotPoliciesHoldAlongAChain(t *testing.T) {
	t.Parallel()
	for name, policy := range map[string]snapshot.Policy{
		"OnEvent": snapshot.OnEvent(eventstore.TypeOf[reserved]("shelf.reserved")),
		"After":   snapshot.After(5 * time.Hour),
		"Every":   snapshot.Every(6),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newBusyShop(t)
			spy := &spyObserver{}
			var hours atomic.Int64
			policy.Clock = func() time.Time { return time.Unix(3600*hours.Load(), 0) }
			s.shelves = aggregate.NewRepository(s.store, shelfType,
				aggregate.WithCache(1<<20), aggregate.WithSnapshots(s.store.Snapshots(), policy), aggregate.WithObserver(spy))
			running := s.hold()
			for i := range 8 {
				decide := stock("ink")
				if i == 0 {
					decide = reserve("pen")
				}
				next := s.start(t.Context(), decide)
				s.gate.pass <- struct{}{}
				livetest.Check(t, (<-running).err)
				drain(t, s.shelves.Snapshots())
				<-s.gate.arrived
				running = next
				hours.Add(1)
			}
			s.gate.open()
			livetest.Check(t, (<-running).err)
			drain(t, s.shelves.Snapshots())
			if got := spy.snapshots(); len(got) != 1 || got[0].Err != nil {
				t.Errorf("got %+v, want one snapshot of the nine events", got)
			}
		})
	}
}

// Three stores with few connections write one new stream. Their events have routes and a partition key, and cross a
// multiple of 4,096 positions, where the outbox splits its rows.
func TestHotStreamOfSmallStoresKeepsItsOutboxInOrder(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const callers, commands = 8, 10
	pool := pgtest.New(t)
	livetest.Exec(t, pool, `SELECT setval('daybook.log_position', 4000)`)
	routes := []eventstore.Route{{Topic: "events"}, {Topic: "mapped", Map: func(_ eventstore.StreamID, e eventstore.EventData) (eventstore.EventData, error) {
		return eventstore.EventData{Type: e.Type, ContentType: e.ContentType, Data: e.Data}, nil
	}}}
	typ := aggregate.Define("shelf", shelf.Evolve, shelfCatalog, aggregate.PartitionedBy(func(id string) string { return "key of " + id }))
	var running sync.WaitGroup
	var store *pgstore.Store
	for _, conns := range []int32{1, 2, 4} {
		own := livetest.Store(t, pool, pgstore.Config{MaxConns: conns, Routes: routes})
		store = own
		shelves := aggregate.NewRepository(own, typ, aggregate.WithCache(1<<20))
		for caller := range callers {
			running.Go(func() {
				for i := range commands {
					id := fmt.Sprint(conns, ".", caller, ".", i)
					_, err := aggregate.Transact(t.Context(), own, func(w *aggregate.Work) error {
						if err := shelves.In(w, id).Create(stock("receipt")); err != nil {
							return err
						}
						return shelves.In(w, "hot").Decide(func(s shelf) ([]event, error) {
							return []event{stocked{"#" + strconv.Itoa(s.Seen+1) + "#"}, stocked{"ink"}}, nil
						})
					}, aggregate.WithIdempotencyKey(id, aggregate.ForRequest(nil)))
					if err != nil {
						t.Error(err)
					}
				}
			})
		}
	}
	running.Wait()

	events := history(t, store, "hot")
	if len(events) != 2*3*callers*commands {
		t.Fatalf("got %d events, want two for each command", len(events))
	}
	for i := 0; i < len(events); i += 2 {
		if !strings.Contains(string(events[i].Data), "#"+strconv.Itoa(i+1)+"#") {
			t.Fatalf("version %d was decided on another state: %q", i+1, events[i].Data)
		}
	}
	for fault, sql := range map[string]string{
		"events without exactly one row of the outbox": `
SELECT count(*) FROM daybook.events e WHERE e.partition_key <> 'key of ' || substr(e.stream_id, 7) OR 1 <> (
  SELECT count(*) FROM daybook.outbox o
   WHERE o.topic = 'events' AND o.stream_id = e.stream_id AND o.key = e.partition_key AND o.partition = e.partition
     AND e.position BETWEEN o.first_position AND o.last_position AND e.version BETWEEN o.from_version AND o.to_version
     AND o.first_position >> 12 = o.last_position >> 12)`,
		"orders of mapped messages that differ from the events": `
SELECT (ARRAY(SELECT data FROM daybook.outbox WHERE topic = 'mapped' AND key = 'key of hot' ORDER BY first_position) <>
        ARRAY(SELECT data FROM daybook.events WHERE stream_id = 'shelf-hot' ORDER BY version))::int`,
	} {
		if n := livetest.QueryValue[int](t, pool, sql); n > 0 {
			t.Errorf("got %d %s", n, fault)
		}
	}
	if defects, err := store.Check(t.Context(), 10); err != nil || len(defects) > 0 {
		t.Errorf("got %v and the defects %+v", err, defects)
	}
}
