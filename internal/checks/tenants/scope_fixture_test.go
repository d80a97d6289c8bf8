package tenants

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

type scopePaid struct {
	User  string `privacy:"subject"`
	Email string `privacy:"personal"`
	Cents int64
}

type scopeRow struct {
	Emails string
	Sum    int64
}

var scopeEvents = eventstore.NewCatalog(eventstore.TypeOf[scopePaid]("paid"))

type scopeEvent = projection.Event[scopePaid]

// scopeWorld is an App, with or without tenants, whose views record the shadows that are started for them.
type scopeWorld struct {
	t       *testing.T
	pool    *pgxpool.Pool
	tenants bool
	kms     privacy.KMS
	app     *daybook.App
	stop    func()
	ops     *admin.Projections

	partitionKey string // of the streams that pay starts

	onFold atomic.Pointer[func(scopeEvent)] // called before each fold
}

func newScopeWorld(t *testing.T, tenants bool) *scopeWorld {
	pool := newDatabase(t)
	livetest.Exec(t, pool, `
CREATE TABLE public.shadows (consumer text);
CREATE FUNCTION public.note_shadow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.shadows VALUES (new.consumer); RETURN NULL; END';
CREATE TRIGGER note_shadow AFTER INSERT ON daybook.projection_versions FOR EACH ROW WHEN (new.version < 0) EXECUTE FUNCTION public.note_shadow()`)
	return &scopeWorld{t: t, pool: pool, tenants: tenants, kms: newKeyset(t), ops: admin.New(pool, "")}
}

func (w *scopeWorld) start(views ...projection.Definition) {
	app := daybook.New(w.pool, daybook.Config{
		Tenants: w.tenants, MaxConns: 8, Privacy: privacy.Config{KMS: w.kms}, Logger: slog.New(slog.NewTextHandler(w.t.Output(), nil)),
		Projections: projection.Config{Attempts: 1},
		Accept:      []string{"view-differs-from-replay"}, // tests damage rows, and the workers must not rebuild them first
	})
	w.t.Cleanup(app.Close)
	app.Project(views...)
	livetest.Check(w.t, app.Migrate(w.t.Context()))
	w.app = app
	w.stop = livetest.Start(w.t, func(ctx context.Context) error { return app.Run(ctx) })
}

// in adds a tenant if the store has tenants, and returns its context.
func (w *scopeWorld) in(tenant string) context.Context {
	if !w.tenants {
		return w.t.Context()
	}
	return apptest.AddTenant(w.t, w.app, tenant)
}

func (w *scopeWorld) pay(ctx context.Context, stream eventstore.StreamID, user string, cents ...int64) error {
	app, err := w.app.Open(ctx)
	if err != nil {
		return err
	}
	var events []eventstore.EventData
	for _, c := range cents {
		e, err := scopeEvents.Encode(scopePaid{User: user, Email: user + "@example.com", Cents: c})
		if err != nil {
			return err
		}
		events = append(events, e)
	}
	write := eventstore.To(stream.InTenant(eventstore.MetadataFrom(ctx).Tenant), eventstore.AnyVersion, events...)
	write.PartitionKey = w.partitionKey
	_, err = app.Append(ctx, write)
	return err
}

func (w *scopeWorld) observe(e scopeEvent) {
	// The audit that follows the start of an App also folds events, at a time that the test cannot control.
	if f := w.onFold.Load(); f != nil && !bytes.Contains(debug.Stack(), []byte("viewcheck.(*audit)")) {
		(*f)(e)
	}
}

// ordered is a fold whose result depends on the order of the events.
func (w *scopeWorld) ordered(r scopeRow, e scopeEvent) scopeRow {
	w.observe(e)
	return scopeRow{Emails: e.Payload.Email, Sum: (r.Sum*31 + e.Payload.Cents) % 1_000_003}
}

// unordered is for the inline views whose rows have several streams, because they get events in the order of commits.
func (w *scopeWorld) unordered(r scopeRow, e scopeEvent) scopeRow {
	w.observe(e)
	return scopeRow{Emails: max(r.Emails, e.Payload.Email), Sum: r.Sum + e.Payload.Cents}
}

func scopeView(name string, folds ...projection.Fold[string, scopeRow]) projection.View[string, scopeRow] {
	return projection.View[string, scopeRow]{Name: name, Version: 1, Events: scopeEvents, SharedIDs: true, Folds: folds}
}

func byEmail(e scopeEvent) string { return e.Payload.Email }

func (w *scopeWorld) idle() { livetest.Check(w.t, apptest.WaitIdle(w.t, w.app)) }

// rows returns the text of a view's rows that meet a condition, after the given system columns.
func (w *scopeWorld) rows(view, columns, where string) []string {
	return livetest.QueryColumn[string](w.t, w.pool, fmt.Sprintf("SELECT concat(%s, x) FROM readmodels.%s_v1 x WHERE %s ORDER BY x", columns, view, where))
}

func (w *scopeWorld) wantShadows(want string) {
	w.t.Helper()
	got := livetest.QueryValue[string](w.t, w.pool, "SELECT coalesce(string_agg(DISTINCT consumer, ' ' ORDER BY consumer), '') FROM public.shadows")
	if got != want {
		w.t.Errorf("rebuilt as a whole: %q, want %q", got, want)
	}
}

// holdNextFold stops the next call of a fold until release is called. held is closed when it has stopped.
func (w *scopeWorld) holdNextFold() (held <-chan struct{}, release func()) {
	reached := make(chan struct{})
	released, release := context.WithCancel(w.t.Context())
	var taken atomic.Bool
	w.onFold.Store(new(func(scopeEvent) {
		if !taken.Swap(true) {
			close(reached)
			<-released.Done()
		}
	}))
	return reached, release
}
