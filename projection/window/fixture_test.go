package window_test

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/checks/catchup"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

func TestMain(m *testing.M) {
	livetest.RunChild(runUntilKilled)
	os.Exit(m.Run())
}

type click struct {
	Key    string
	Second int64
	Tags   map[string]int
}

var (
	clickEvents = eventstore.NewCatalog(eventstore.TypeOf[click]("click"))
	knownTimes  = []int64{1, 3, 4, 7, 11, 12, 9, 16, 18, 14, 22, 8, 25, 27, 31}
)

// folding defines tumbling windows of 10 s with a delay of 5 s.
func folding[S any](name string, fold func(S, click) (S, error)) window.Config[S] {
	return window.Config[S]{
		Name: name, Version: 1, Events: clickEvents, Windows: window.Tumbling(10 * time.Second), MaxDelay: 5 * time.Second,
		Folds: []window.Fold[S]{window.On(
			func(e projection.Event[click]) (string, time.Time) {
				return e.Payload.Key, time.Unix(e.Payload.Second, 0)
			},
			func(s S, e projection.Event[click]) (S, error) { return fold(s, e.Payload) })},
	}
}

func counting(name string) window.Config[int] {
	cfg := folding(name, func(n int, _ click) (int, error) { return n + 1, nil })
	cfg.Merge = func(a, b int) (int, error) { return a + b, nil }
	return cfg
}

func frozen(cfg window.Config[int]) window.Config[int] {
	cfg.Late = window.Freeze
	return cfg
}

// publishing is counting with an OnFire that enqueues the row on the topic name and then calls after, if any.
func publishing(name string, after func(context.Context) error) window.Config[int] {
	cfg := counting(name)
	cfg.OnFire = func(ctx context.Context, tx pgx.Tx, r window.Row[int]) error {
		err := outbox.Enqueue(ctx, tx, outbox.Message{Topic: name, Key: describe(r), Type: "fired", Data: []byte("{}")})
		if err != nil || after == nil {
			return err
		}
		return after(ctx)
	}
	return cfg
}

// describe formats a row as key, start and value. Rows that are not final also show their status.
func describe[S any](r window.Row[S]) string {
	return strings.TrimSuffix(fmt.Sprintf("%s%d=%v/%s", r.Key, r.Start.Unix(), r.Value, r.Status), "/final")
}

func describeAll[S any](t *testing.T, rows iter.Seq2[window.Row[S], error]) string {
	t.Helper()
	var all []string
	for row, err := range rows {
		livetest.Check(t, err)
		all = append(all, describe(row))
	}
	return strings.Join(all, " ")
}

func expect[T comparable](t *testing.T, subject string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s:\n got %v\nwant %v", subject, got, want)
	}
}

// fixture is a store in its own database.
type fixture struct {
	t     *testing.T
	ctx   context.Context
	pool  *pgxpool.Pool
	store *pgstore.Store
}

func newFixture(t *testing.T, views ...projection.Definition) *fixture {
	t.Helper()
	w := openFixture(t, pgtest.New(t))
	livetest.Check(t, projector.Install(w.ctx, w.pool, views...))
	return w
}

func openFixture(t *testing.T, pool *pgxpool.Pool) *fixture {
	ctx, cancel := context.WithTimeout(t.Context(), 2*livetest.Timeout)
	t.Cleanup(cancel)
	return &fixture{t, ctx, pool, livetest.Store(t, pool, pgstore.Config{})}
}

// runner runs views on the fixture's log.
type runner struct {
	projector.Runner
	w     *fixture
	cfg   projection.Config
	views []projection.Definition
}

// catchUp applies the log up to token, but no further, and stops.
func (r runner) catchUp(ctx context.Context, token eventstore.Token) error {
	bounded, err := projector.NewRunner(r.w.pool, catchup.Prefix(r.w.store.Log(), token), r.cfg, r.views...)
	if err != nil {
		return err
	}
	var views []projection.Named
	for _, v := range r.views {
		views = append(views, v)
	}
	return catchup.To(ctx, r.w.pool, bounded.Run, projection.NewWaiter(r.w.pool, projection.WaiterConfig{}), token, views)
}

func (w *fixture) runner(cfg projection.Config, views ...projection.Definition) runner {
	w.t.Helper()
	cfg.Logger = slog.New(slog.NewTextHandler(w.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	r, err := projector.NewRunner(w.pool, w.store.Log(), cfg, views...)
	livetest.Check(w.t, err)
	return runner{r, w, cfg, views}
}

func (w *fixture) start(cfg projection.Config, views ...projection.Definition) (stop func()) {
	return livetest.Start(w.t, w.runner(cfg, views...).Run)
}

func (w *fixture) append(stream string, clicks ...click) eventstore.Token {
	w.t.Helper()
	var events []eventstore.EventData
	for _, c := range clicks {
		data, err := clickEvents.Encode(c)
		livetest.Check(w.t, err)
		events = append(events, data)
	}
	result, err := w.store.Append(w.ctx, eventstore.To(eventstore.NewStreamID("page", stream), eventstore.AnyVersion, events...))
	livetest.Check(w.t, err)
	return result.Token
}

// appendEach gives each click its own append, so that a batch can end after any of them.
func (w *fixture) appendEach(stream string, clicks ...click) (last eventstore.Token) {
	w.t.Helper()
	for _, c := range clicks {
		last = w.append(stream, c)
	}
	return last
}

// clicksAt returns clicks with the empty key.
func clicksAt(seconds ...int64) (clicks []click) {
	for _, s := range seconds {
		clicks = append(clicks, click{Second: s})
	}
	return clicks
}

func (w *fixture) flush(v *window.View[int]) eventstore.Token {
	w.t.Helper()
	token, err := v.Flush(w.ctx, w.store)
	livetest.Check(w.t, err)
	return token
}

// rowsOf describes the windows of the empty key.
func rowsOf[S any](w *fixture, v *window.View[S], token eventstore.Token) string {
	w.t.Helper()
	return describeAll(w.t, v.Range(w.ctx, w.pool, "", time.Time{}, time.Time{}, projection.AtLeast(token)))
}

func (w *fixture) messages(topic string) string {
	w.t.Helper()
	return strings.Join(livetest.QueryColumn[string](w.t, w.pool, "SELECT key FROM daybook.outbox WHERE topic = $1 ORDER BY first_position", topic), " ")
}
