package tenants

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

// scopeViews returns a view of each kind.
func (w *scopeWorld) scopeViews() []projection.Definition {
	byID := scopeView("by_id", projection.On(projection.ByStream, w.ordered)) // two categories share each row
	byName := scopeView("by_name", projection.On(projection.ByStreamName, w.ordered))
	byName.Gone = func(r scopeRow) bool { return r.Sum%7 == 0 }
	segmented := scopeView("segmented", projection.On(projection.ByStreamName, w.ordered))
	segmented.Segments = 3
	inline := scopeView("inline_name", projection.On(projection.ByStreamName, w.ordered))
	inline.Inline = true
	globalID := scopeView("global_id", projection.On(projection.ByStream, w.ordered))
	globalID.Global = true
	mixed := scopeView("mixed", projection.On(projection.ByStream, w.ordered), projection.OnEach(
		func(e scopeEvent) []string { return []string{e.Payload.Email, fmt.Sprint("s", e.Payload.Cents%4)} }, // also the rows of other streams
		func(_ string, r scopeRow, e scopeEvent) scopeRow { return w.ordered(r, e) }))
	inlineEmail := scopeView("inline_email", projection.On(byEmail, w.unordered))
	inlineEmail.Inline = true
	globalEmail := scopeView("global_email", projection.On(byEmail, w.ordered))
	globalEmail.Global = true
	return []projection.Definition{byID, byName, segmented, inline, globalID, mixed, inlineEmail, globalEmail}
}

func TestScopedRebuildsDuringWritesEqualAFullOne(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, tenants := range []bool{true, false} {
		t.Run(fmt.Sprint("tenants=", tenants), func(t *testing.T) {
			t.Parallel()
			t.Logf("replay with -model.seed %d", *modelSeed)
			random := rand.New(rand.NewPCG(*modelSeed, 0))
			w := newScopeWorld(t, tenants)
			views := w.scopeViews()
			w.start(views...)

			// Each job has a group of streams, which is a tenant if there are any. No job can hide the mistake of another.
			groups := []string{"forget", "delete", "stream", "tenant"}
			contexts := map[string]context.Context{}
			streamOf := func(group string, r *rand.Rand) eventstore.StreamID {
				id := fmt.Sprint("s", r.IntN(4))
				if !tenants {
					id = group + id
				}
				return eventstore.NewStreamID([]string{"card", "cash"}[r.IntN(2)], id)
			}
			write := func(r *rand.Rand, users ...string) error {
				group := groups[r.IntN(len(groups))]
				err := w.pay(contexts[group], streamOf(group, r), users[r.IntN(len(users))], r.Int64N(100), r.Int64N(100))
				if errors.Is(err, eventstore.ErrStreamDeleted) || errors.Is(err, eventstore.ErrStreamClosed) {
					return nil
				}
				return err
			}
			for _, group := range groups {
				contexts[group] = w.in(group)
			}
			for range 100 {
				livetest.Check(t, write(random, "ann", "bob", "cy"))
			}
			deleted := streamOf("delete", random)
			damaged := streamOf("stream", random)
			livetest.Check(t, w.pay(contexts["delete"], deleted, "bob", 1))
			livetest.Check(t, w.pay(contexts["stream"], damaged, "bob", 1))
			livetest.Check(t, w.pay(contexts["forget"], streamOf("forget", random), "ann", 1))
			w.idle()

			var done atomic.Bool
			var writers, jobs errgroup.Group
			for n := range uint64(2) {
				writers.Go(func() (err error) {
					r := rand.New(rand.NewPCG(*modelSeed, n+1))
					// The pauses spread the writes over the time that the jobs take.
					for i := 0; i < 5000 && err == nil && !done.Load() && backoff.Sleep(t.Context(), time.Duration(r.IntN(40))*time.Millisecond); i++ {
						err = write(r, "bob", "cy")
					}
					return err
				})
			}
			jobs.Go(func() error {
				_, err := w.app.Forget(contexts["forget"], "ann", "test", "test")
				return err
			})
			jobs.Go(func() error {
				_, err := w.app.DeleteStream(contexts["delete"], deleted, "test", "test")
				return err
			})
			rebuild := func(view, where string, scope, want admin.Scope) {
				// The damage lasts, because the folds build on the stored sum.
				livetest.Exec(t, w.pool, "UPDATE readmodels."+view+"_v1 SET sum = sum + 7 WHERE "+where)
				jobs.Go(func() error {
					used, err := w.ops.RebuildScope(t.Context(), view, scope)
					if err == nil && used != want {
						err = fmt.Errorf("rebuild %+v of %s: used %+v, want %+v", scope, view, used, want)
					}
					return err
				})
			}
			stream := admin.Scope{Stream: damaged.String()}
			inTenant := ""
			storedID := damaged.ID
			if tenants {
				stream.Tenant = "stream"
				inTenant = " AND tenant = 'stream'"
				storedID = "stream/" + damaged.ID
				rebuild("mixed", "tenant = 'stream'", stream, admin.Scope{Tenant: "stream"})
				for _, view := range []string{"by_id", "segmented", "mixed", "inline_name", "inline_email"} {
					livetest.Exec(t, w.pool, "INSERT INTO readmodels."+view+"_v1 VALUES ('tenant', 'extra', '', 1)")
					rebuild(view, "tenant = 'tenant'", admin.Scope{Tenant: "tenant"}, admin.Scope{Tenant: "tenant"})
				}
			}
			rebuild("by_id", "key = '"+damaged.ID+"'"+inTenant, stream, stream)
			rebuild("global_id", "key = '"+storedID+"'", stream, stream)
			for _, view := range []string{"by_name", "segmented", "inline_name"} {
				rebuild(view, "key = '"+damaged.String()+"'"+inTenant, stream, stream)
			}
			err := jobs.Wait()
			done.Store(true)
			livetest.Check(t, errors.Join(err, writers.Wait()))
			w.idle()
			if tenants {
				w.wantShadows("global_email")
			} else {
				w.wantShadows("global_email inline_email mixed")
			}

			scoped := map[string][]string{}
			for _, v := range views {
				name := v.ConsumerRef().Name
				scoped[name] = w.rows(name, "''", "true")
				livetest.Check(t, w.ops.Rebuild(t.Context(), name))
			}
			for name, got := range scoped {
				livetest.Check(t, w.ops.Wait(t.Context(), name, nil))
				if want := w.rows(name, "''", "true"); len(want) == 0 || !slices.Equal(got, want) {
					t.Errorf("%s after scoped rebuilds:\n%v\nafter a full one:\n%v", name, got, want)
				}
			}
		})
	}
}

func TestSmallJobsReadAndWriteOnlyTheirScope(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScopeWorld(t, true)
	w.start(scopeView("by_id", projection.On(projection.ByStream, w.ordered)), scopeView("by_email", projection.On(byEmail, w.ordered)))
	small := w.in("small")
	large := w.in("large")
	card := func(id any) eventstore.StreamID { return eventstore.NewStreamID("card", fmt.Sprint(id)) }
	for _, user := range []string{"ann", "bob", "cy"} {
		livetest.Check(t, w.pay(small, card(user), user, 1, 2))
	}

	// blocks counts what PostgreSQL fetches from the log's tables and indexes for each kind of scope.
	blocks := func() (counts []int64) {
		w.idle()
		for _, s := range []eventlog.Selection{eventlog.Named([]string{"card-small/ann"}), eventlog.WithIDs([]string{"small/ann"}), eventlog.OfTenants([]string{"small"})} {
			livetest.Check(t, pgx.BeginFunc(t.Context(), w.pool, func(tx pgx.Tx) error {
				const fetched = `SELECT sum(pg_stat_get_xact_blocks_fetched(oid))::bigint FROM pg_class WHERE relname ~ '^(events|streams)'`
				before := livetest.QueryValue[int64](t, tx, fetched)
				log := eventlog.Reader{DB: tx, Schema: "daybook"}
				for _, err := range log.ScanSelected(t.Context(), s, eventlog.Query{Through: eventlog.Unbounded, Limit: 1000}) {
					livetest.Check(t, err)
				}
				counts = append(counts, livetest.QueryValue[int64](t, tx, fetched)-before)
				return nil
			}))
		}
		return counts
	}
	grow := func(from, to int) {
		for id := from; id < to; id++ {
			livetest.Check(t, w.pay(large, card(id), "ann", make([]int64, 500)...))
		}
	}
	grow(0, 2)
	few := blocks()
	grow(2, 20)
	for i, many := range blocks() {
		if few[i] == 0 || many > few[i]*3/2 {
			t.Errorf("scope %d: %d blocks in a log of 1,000 events, and %d in one of 10,000", i, few[i], many)
		}
	}

	const others = "tenant = 'large' OR key LIKE 'cy%'"
	versions := func() []string {
		return slices.Concat(w.rows("by_id", "xmin", others), w.rows("by_email", "xmin", others))
	}
	before := versions()
	var foreign atomic.Int64 // the events of the large tenant have no cents
	w.onFold.Store(new(func(e scopeEvent) {
		if e.Payload.Cents == 0 {
			foreign.Add(1)
		}
	}))
	_, err := w.app.Forget(small, "ann", "test", "test")
	livetest.Check(t, err)
	_, err = w.app.DeleteStream(small, card("bob"), "test", "test")
	livetest.Check(t, err)
	livetest.Exec(t, w.pool, "DELETE FROM readmodels.by_id_v1 WHERE key = 'ann'")
	livetest.Check(t, w.ops.Repair(t.Context(), "by_id", `["small", "ann"]`))
	livetest.Check(t, w.ops.Repair(t.Context(), "by_email", `["small", "cy@example.com"]`))

	got := fmt.Sprint(w.rows("by_id", "''", "tenant = 'small'"), w.rows("by_email", "''", "tenant = 'small'"))
	const rows = "[(small,ann,%[1]s,33) (small,cy,cy@example.com,33)] [(small,%[1]s,%[1]s,33) (small,cy@example.com,cy@example.com,33)]"
	if want := fmt.Sprintf(rows, privacy.ErasedFor("ann")); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if after := versions(); !slices.Equal(before, after) || foreign.Load() > 0 {
		t.Errorf("%d events of another tenant were folded; other rows were\n%v\nand are\n%v", foreign.Load(), before, after)
	}
	w.wantShadows("")

	for scope, want := range map[admin.Scope]string{
		{Tenant: "smal"}: `no tenant "smal"`, {Stream: "card-cy"}: `no stream "card-cy"`, {Stream: "cy"}: "no dash",
		{Tenant: "large", Stream: "card-small/cy"}: "no stream",
	} {
		_, err := w.ops.RebuildScope(t.Context(), "by_id", scope)
		wantIs(t, err, admin.ErrRefused)
		apptest.WantError(t, err, want)
	}
}

func TestARepairBringsNoErasedRowBack(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScopeWorld(t, true)
	w.start(scopeView("by_id", projection.On(projection.ByStream, w.ordered)))
	stream := eventstore.NewStreamID("card", "1")
	for tenant, remove := range map[string]func(context.Context) (erasure.Status, error){
		"forget": func(ctx context.Context) (erasure.Status, error) { return w.app.Forget(ctx, "ann", "test", "test") },
		"stream": func(ctx context.Context) (erasure.Status, error) {
			return w.app.DeleteStream(ctx, stream, "test", "test")
		},
		"tenant": func(context.Context) (erasure.Status, error) {
			livetest.Check(t, w.app.Tenants().Suspend(t.Context(), "tenant", "test", "test"))
			return w.app.Tenants().Delete(t.Context(), "tenant", "test", "test")
		},
	} {
		ctx := w.in(tenant)
		livetest.Check(t, w.pay(ctx, stream, "ann", 1))
		w.idle()
		held, release := w.holdNextFold()
		livetest.Exec(t, w.pool, "INSERT INTO daybook.projection_checks (id, consumer, version, repair_key) VALUES (gen_random_uuid(), 'by_id', 1, $1)",
			`["`+tenant+`", "1"]`)
		<-held
		_, err := remove(ctx)
		livetest.Check(t, err)
		release()
		_, err = w.ops.Verify(t.Context(), "by_id", nil) // it runs after the repair
		livetest.Check(t, err)
		if rows := w.rows("by_id", "''", "true"); strings.Contains(fmt.Sprint(rows), "ann@") {
			t.Fatalf("%s: the view has %v", tenant, rows)
		}
	}
}

func TestAScopedErasureOutlastsItsWorker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScopeWorld(t, false)
	view := scopeView("by_id", projection.On(projection.ByStream, w.ordered))
	w.start(view)
	ctx := t.Context()
	for _, c := range []struct{ user, meanwhile, shadows string }{
		{"ann", "expires_at = '-infinity'", ""},
		{"bob", "ended_at = now(), report = '{}'", "by_id"}, // release 0.3 has verified the view instead
	} {
		livetest.Check(t, w.pay(ctx, eventstore.NewStreamID("card", c.user), c.user, 1))
		w.idle()
		held, release := w.holdNextFold()
		livetest.Check(t, w.app.Erasures().Start(ctx, erasure.Request{Subject: c.user, Actor: "test", Reason: "test"}))
		<-held
		w.stop()
		release()
		if !livetest.QueryValue[bool](t, w.pool, "SELECT completed_at IS NULL FROM daybook.erasures WHERE subject = $1", c.user) {
			t.Fatalf("the erasure is complete, and the view has %v", w.rows("by_id", "''", "true"))
		}
		livetest.Exec(t, w.pool, "UPDATE daybook.projection_checks SET "+c.meanwhile)
		w.start(view)
		_, err := w.app.Forget(ctx, c.user, "test", "test")
		livetest.Check(t, err)
		if rows := w.rows("by_id", "''", "key = '"+c.user+"'"); !slices.Equal(rows, []string{"(" + c.user + "," + privacy.ErasedFor(c.user) + ",1)"}) {
			t.Errorf("got %v, want an erased row", rows)
		}
		w.wantShadows(c.shadows)
	}
}
