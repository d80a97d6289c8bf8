package projection

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	gocmp "github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// topicAll carries every event, and topicSome only the removals.
const (
	topicAll  = "all"
	topicSome = "some"
)

// longInterval is longer than any test takes. With it as the polling interval, messages can only arrive through the
// broker.
const longInterval = 10 * time.Minute

// topicFixture is a test store that publishes its events to an in-process broker.
type topicFixture struct {
	*fixture
	channel *gochannel.GoChannel
}

func newTopicFixture(t testing.TB, defs ...Definition) *topicFixture {
	t.Helper()
	return openTopicFixture(t, pgtest.New(t), defs...)
}

func openTopicFixture(t testing.TB, pool *pgxpool.Pool, defs ...Definition) *topicFixture {
	t.Helper()
	return openRoutedFixture(t, pool, []eventstore.Route{{Topic: topicAll}, {Topic: topicSome, Types: []string{"test.removed"}}}, defs...)
}

func openRoutedFixture(t testing.TB, pool *pgxpool.Pool, routes []eventstore.Route, defs ...Definition) *topicFixture {
	t.Helper()
	store := livetest.Store(t, pool, pgstore.Config{Routes: routes})
	channel := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	t.Cleanup(func() { _ = channel.Close() }) // Close cannot fail
	w := &topicFixture{&fixture{t, pool, store}, channel}
	w.install(defs...)
	return w
}

// registerGroup registers consumers in advance, so that the outbox retains their messages until they start.
func (w *topicFixture) registerGroup(group string, consumers ...Definition) {
	w.t.Helper()
	for _, c := range consumers {
		w.exec("INSERT INTO daybook.subscribers (topic, group_name, consumer, version) VALUES ($1, $2, $3, 1)", topicAll, group, c.ConsumerRef().Name)
	}
}

// run runs a runner or a relay until stop is called, or the test ends.
func (w *topicFixture) run(component interface{ Run(context.Context) error }) (stop func()) {
	w.t.Helper()
	return livetest.Start(w.t, component.Run)
}

func (w *topicFixture) relay(p message.Publisher, cfg delivery.Config) *delivery.Relay {
	w.t.Helper()
	r, err := delivery.NewRelay(w.pool, w.store.Outbox(), p, cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	return r
}

func (w *topicFixture) subscription(from message.Subscriber, cfg delivery.SubscriptionConfig) *delivery.Subscription {
	w.t.Helper()
	cfg.Topic, cfg.Group = cmp.Or(cfg.Topic, topicAll), cmp.Or(cfg.Group, "tests")
	s, err := delivery.NewSubscription(w.store.Outbox(), from, cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	return s
}

// runnerOn returns a runner that reads from the given source.
func (w *topicFixture) runnerOn(from consumer.Source, cfg Config, defs ...Definition) *Runner {
	w.t.Helper()
	r, err := NewRunner(w.pool, from, cfg, defs...)
	if err != nil {
		w.t.Fatal(err)
	}
	return r
}

// follow runs projections on a subscription, and returns when they have subscribed.
func (w *topicFixture) follow(s *delivery.Subscription, cfg Config, defs ...Definition) (stop func()) {
	w.t.Helper()
	stop = w.run(w.runnerOn(s, cfg, defs...))
	w.awaitFollowing(s)
	return stop
}

func (w *topicFixture) awaitFollowing(s *delivery.Subscription) {
	w.t.Helper()
	livetest.Eventually(w.t, "the subscription follows", func() bool { return s.Health(context.Background()).State == "following" })
}

// awaitPublished waits until the relay's checkpoint has reached the head of the log.
func (w *topicFixture) awaitPublished() {
	w.t.Helper()
	head := w.head()
	livetest.Eventually(w.t, "all messages are published", func() bool { return w.checkpointOf("outbox-relay") >= head })
}

func (w *topicFixture) head() int64 {
	w.t.Helper()
	head, err := w.store.SafeHead(context.Background())
	if err != nil {
		w.t.Fatal(err)
	}
	return head.Ordinal()
}

func (w *topicFixture) checkpointOf(consumer string) int64 {
	w.t.Helper()
	return queryValue[int64](w.fixture, "SELECT coalesce((SELECT min(floor) FROM daybook.segments WHERE consumer = $1), 0)", consumer)
}

// awaitCaughtUp waits until a consumer's checkpoint has reached the head in all partitions.
func (w *topicFixture) awaitCaughtUp(consumer string) {
	w.t.Helper()
	head := w.head()
	livetest.Eventually(w.t, consumer+" has caught up", func() bool { return w.checkpointOf(consumer) >= head })
}

// awaitStopReason waits until the runner's first projection has stopped, and returns the reason.
func (w *topicFixture) awaitStopReason(r *Runner) string {
	w.t.Helper()
	var reason string
	livetest.Eventually(w.t, "the projection stops", func() bool {
		h := r.Health(context.Background())
		reason = h.Parts[0].Reason
		return !h.Ready && h.Parts[0].State == "stopped"
	})
	return reason
}

// strictProjection returns a handler projection whose tables reject duplicates and reveal lost or reordered events.
func strictProjection(name string) Projection {
	return Projection{
		Name: name, Version: 1, ForeignTables: true, Events: testEvents,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, fmt.Sprintf(`
CREATE TABLE IF NOT EXISTS %[1]s (n bigint GENERATED ALWAYS AS IDENTITY, position bigint UNIQUE, stream text, version bigint, value bigint);
CREATE TABLE IF NOT EXISTS %[1]s_counter (stream text PRIMARY KEY, events bigint, sum bigint)`, name))
			return err
		},
		Handlers: []Handler{Handle(func(ctx context.Context, tx pgx.Tx, e Event[added]) error {
			_, err := tx.Exec(ctx, fmt.Sprintf("INSERT INTO %s (position, stream, version, value) VALUES ($1, $2, $3, $4)", name),
				e.Position.Ordinal(), e.Stream.ID, int64(e.Version), e.Payload.N)
			if err == nil {
				_, err = tx.Exec(ctx, fmt.Sprintf(`INSERT INTO %[1]s_counter AS c VALUES ($1, 1, $2)
					ON CONFLICT (stream) DO UPDATE SET events = c.events + 1, sum = c.sum + excluded.sum`, name), e.Stream.ID, e.Payload.N)
			}
			return err
		})},
	}
}

// traffic appends numbers to several streams and tracks the expected read models. It is not safe for concurrent use.
type traffic struct {
	*topicFixture
	n     int64
	order map[string][]int64
	rows  map[string]count
	token eventstore.Token // covers all appends
}

func (w *topicFixture) traffic() *traffic {
	return &traffic{topicFixture: w, order: map[string][]int64{}, rows: map[string]count{}}
}

// append stores n events in appends of one to three.
func (f *traffic) append(n int) {
	f.t.Helper()
	for n > 0 {
		size := min(n, 1+int(f.n%3))
		n -= size
		id := fmt.Sprint("s", f.n%7)
		var events []any
		for range size {
			f.n++
			events = append(events, added{f.n})
			f.order[id] = append(f.order[id], f.n)
			c := f.rows[id]
			f.rows[id] = count{c.Sum + f.n, c.Events + 1, c.Last + 1}
		}
		token, err := f.token.Merge(f.fixture.append(id, events...))
		if err != nil {
			f.t.Fatal(err)
		}
		f.token = token
	}
}

// awaitAndCheck waits until p and v have applied all events, and checks their rows.
func (f *traffic) awaitAndCheck(p Projection, v View[string, count]) {
	f.t.Helper()
	f.wait(f.token, p, v)
	f.check(p)
	f.checkRows(v)
}

func (f *traffic) checkRows(v View[string, count]) {
	f.t.Helper()
	if diff := gocmp.Diff(f.rows, rowsOf(f.fixture, v)); diff != "" {
		f.t.Errorf("rows of %s: %s", v.Name, diff)
	}
}

func (f *traffic) check(p Projection) {
	f.t.Helper()
	rows, err := f.pool.Query(context.Background(), "SELECT stream, array_agg(value ORDER BY n) FROM "+p.Name+" GROUP BY stream")
	if err != nil {
		f.t.Fatal(err)
	}
	got := map[string][]int64{}
	var id string
	var list []int64
	if _, err := pgx.ForEachRow(rows, []any{&id, &list}, func() error { got[id], list = list, nil; return nil }); err != nil {
		f.t.Fatal(err)
	}
	if diff := gocmp.Diff(f.order, got); diff != "" {
		f.t.Errorf("%s, by stream: %s", p.Name, diff)
	}
	counted := queryValue[int64](f.fixture, "SELECT coalesce(sum(sum), 0)::bigint FROM "+p.Name+"_counter")
	if want := f.n * (f.n + 1) / 2; counted != want {
		f.t.Errorf("the counters of %s sum to %d, want %d", p.Name, counted, want)
	}
}

// sorted sorts list in place, to compare numbers from several streams, which arrive in any order.
func sorted(list []int64) []int64 {
	slices.Sort(list)
	return list
}
