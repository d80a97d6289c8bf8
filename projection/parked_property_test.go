package projection

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// trial is one run of a projection and a view over random failures, restarts and takeovers.
type trial struct {
	*topicFixture
	random *rand.Rand
	fixed  atomic.Bool
	p      Projection
	v      View[string, count]
	order  map[string][]int64 // by partition key, in the order of the log
	keys   map[int64]string
	places sync.Map         // event number to stream and version, because the messages of a mapped topic carry no stream
	held   int              // the most rows seen in daybook.held
	rows   map[string]count // by stream
	n      int64
}

type streamVersion struct {
	id      string
	version int64
}

// outcome returns the outcome of an attempt. Until the trial's failures are fixed, one value in twelve always fails, and
// the other values fail one attempt in four.
func (tr *trial) outcome(seed uint64, n int64, attempt uint64) error {
	if tr.fixed.Load() {
		return nil
	}
	if rand.New(rand.NewPCG(seed, uint64(n))).IntN(12) == 0 {
		return fmt.Errorf("%d: %w", n, errBad)
	}
	if rand.New(rand.NewPCG(seed^uint64(n), attempt)).IntN(4) == 0 {
		return fmt.Errorf("%d, attempt %d: %w", n, attempt, errBad)
	}
	return nil
}

// newTrial returns a trial whose store publishes its events through route.
func newTrial(t *testing.T, seed uint64, route eventstore.Route) *trial {
	t.Helper()
	tr := &trial{random: rand.New(rand.NewPCG(seed, 1)), order: map[string][]int64{}, rows: map[string]count{}, keys: map[int64]string{}}
	strictly := strictProjection("strictly")
	inner := strictly.Handlers[0]
	strictly.Handlers = []Handler{{event: inner.event, run: func(ctx context.Context, tx pgx.Tx, payload any, r *eventstore.RecordedEvent) error {
		if err := inner.run(ctx, tx, payload, r); err != nil { // writes first, so that a failure has effects to roll back
			return err
		}
		return tr.outcome(seed, payload.(added).N, uint64(Attempt(ctx)))
	}}}
	v := counts("folded")
	var calls atomic.Uint64
	placeOf := func(e Event[added]) streamVersion {
		p, _ := tr.places.Load(e.Payload.N)
		return p.(streamVersion)
	}
	v.Folds = []Fold[string, count]{On(func(e Event[added]) string { return placeOf(e).id }, func(c count, e Event[added]) count {
		if err := tr.outcome(seed+1, e.Payload.N, calls.Add(1)); err != nil {
			panic(err)
		}
		return c.apply(e.Payload.N, placeOf(e).version)
	})}
	tr.p, tr.v = strictly, v
	tr.topicFixture = openRoutedFixture(t, pgtest.New(t), []eventstore.Route{route}, strictly, v)
	return tr
}

// write appends up to three numbers to one of seven streams, some of which share a partition key.
func (tr *trial) write() {
	tr.t.Helper()
	i := tr.random.IntN(7)
	id, key := fmt.Sprint("s", i), ""
	if i >= 4 {
		key = fmt.Sprint("shared-", i%2)
	}
	var events []any
	for range 1 + tr.random.IntN(3) {
		tr.n++
		events = append(events, added{tr.n})
		sequence := cmp.Or(key, "test-"+id)
		tr.order[sequence], tr.keys[tr.n] = append(tr.order[sequence], tr.n), sequence
		c := tr.rows[id]
		tr.rows[id] = count{c.Sum + tr.n, c.Events + 1, c.Last + 1}
		tr.places.Store(tr.n, streamVersion{id, c.Last + 1})
	}
	_, err := tr.store.Append(tr.t.Context(), eventstore.Write{Stream: stream(id), Expected: eventstore.AnyVersion, Events: encode(tr.t, events...), PartitionKey: key})
	if err != nil {
		tr.t.Fatal(err)
	}
}

// checkPrefixes checks that the applied events of each partition key are a prefix of its events in the log.
func (tr *trial) checkPrefixes() {
	tr.t.Helper()
	tr.held = max(tr.held, queryValue[int](tr.fixture, "SELECT count(*)::int FROM daybook.held"))
	got := map[string][]int64{}
	for _, n := range loggedValues(tr.fixture, tr.p.Name) {
		got[tr.keys[n]] = append(got[tr.keys[n]], n)
	}
	for key, list := range got {
		if want := tr.order[key]; len(list) > len(want) || !slices.Equal(list, want[:len(list)]) {
			tr.t.Fatalf("%s: applied %v, want a prefix of %v", key, list, want)
		}
	}
}

func (tr *trial) config() Config {
	return withFastRetries(Config{Lease: 300 * time.Millisecond, BatchSize: 1 + tr.random.IntN(20), Attempts: 2 + tr.random.IntN(3), MaxParked: 1000})
}

// run starts and stops up to two workers while events are appended. It then fixes all failures, redrives the dead
// letters and checks the results.
func (tr *trial) run(source func() consumer.Source) {
	t := tr.t
	stops := [2]func(){func() {}, func() {}}
	for range 12 {
		for range tr.random.IntN(12) {
			tr.write()
		}
		i := tr.random.IntN(2)
		switch tr.random.IntN(4) {
		case 0:
			stops[i]()
			stops[i] = func() {}
		case 1: // terminate the worker's connections
			tr.exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()
				AND query LIKE '%commit_batch%'`)
		case 2: // expire the leases without the owner's knowledge
			tr.exec("UPDATE daybook.segments SET expires_at = '-infinity', owner = '' WHERE consumer IN ('strictly', 'folded')")
		default:
			stops[i]()
			stops[i] = tr.topicFixture.run(tr.runnerOn(source(), tr.config(), tr.p, tr.v))
		}
		tr.checkPrefixes()
	}
	for i := range stops {
		stops[i]()
	}
	tr.write()
	stop := tr.topicFixture.run(tr.runnerOn(source(), tr.config(), tr.p, tr.v))
	for _, name := range []string{tr.p.Name, tr.v.Name} {
		tr.awaitCaughtUp(name)
		livetest.Eventually(t, name+" has only parked keys left", func() bool {
			return queryValue[bool](tr.fixture, `SELECT bool_and(state = 'parked') IS NOT FALSE FROM daybook.parked WHERE consumer = $1`, name)
		})
	}
	tr.checkPrefixes()
	tr.fixed.Store(true)
	for _, name := range []string{tr.p.Name, tr.v.Name} {
		for len(tr.openDeadLetters(name)) > 0 { // a draining key may have hit another failure
			if queryValue[bool](tr.fixture, `SELECT EXISTS (SELECT FROM daybook.letters WHERE consumer = $1 AND state = 'parked')`, name) {
				if plan := tr.redrive(name); plan.Failed > 0 {
					t.Errorf("got plan %+v, want no failures", plan)
				}
			}
		}
		tr.awaitParked(name, 0)
	}
	stop()
	tr.checkPrefixes()
	applied := map[string][]int64{}
	for _, n := range loggedValues(tr.fixture, tr.p.Name) {
		applied[tr.keys[n]] = append(applied[tr.keys[n]], n)
	}
	if diff := gocmp.Diff(tr.order, applied); diff != "" {
		t.Errorf("handlers, by key: %s", diff)
	}
	if diff := gocmp.Diff(tr.rows, rowsOf(tr.fixture, tr.v)); diff != "" {
		t.Errorf("the view: %s", diff)
	}
	if n := queryValue[int](tr.fixture, "SELECT count(*)::int FROM daybook.held"); n != 0 {
		t.Errorf("%d messages are still held", n)
	}
}

// Events fail at random while workers are started, stopped, disconnected and replaced. The applied events of each
// partition key are always a prefix of its history. After a fix and a redrive, all events are applied.
func TestKeysStayInOrderUnderRandomFailures(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	mapped := eventstore.Route{Topic: topicAll, Map: func(_ eventstore.StreamID, e eventstore.EventData) (eventstore.EventData, error) {
		return eventstore.EventData{Type: e.Type, SchemaVersion: e.SchemaVersion, ContentType: e.ContentType, Data: e.Data}, nil
	}}
	for name, c := range map[string]struct {
		route    eventstore.Route
		followed bool
		holds    bool // queued messages are copied to daybook.held, because the log cannot supply them
	}{
		"log":          {eventstore.Route{Topic: topicAll}, false, false},
		"topic":        {eventstore.Route{Topic: topicAll, Types: []string{"test.added"}}, true, true},
		"mapped topic": {mapped, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			held := 0
			for i := 0; i < rounds(20) || i < 20 && c.holds && held == 0; i++ {
				seed := rand.Uint64()
				t.Logf("seed %d", seed)
				tr := newTrial(t, seed, c.route)
				if !c.followed {
					tr.run(func() consumer.Source { return tr.store.Log() })
					held += tr.held
					continue
				}
				tr.registerGroup("tests", tr.p, tr.v)
				stop := tr.topicFixture.run(tr.relay(tr.channel, delivery.Config{}))
				tr.run(func() consumer.Source {
					return tr.subscription(tr.channel, delivery.SubscriptionConfig{Silence: 300 * time.Millisecond})
				})
				stop()
				held += tr.held
			}
			t.Logf("%d messages were held", held)
			if (held > 0) != c.holds {
				t.Errorf("got %d held messages, want some only if the source is a topic", held)
			}
		})
	}
}
