package laws

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

// Law 3: a rebuilt view equals the live one, and a state view equals Load. The gate needs four programs to reach a
// rebuild that folds in bulk.
func TestViewsEqualTheirRebuildsAndLoad(t *testing.T) { viewsCheck(t, max(testscale.N(100), 4), false) }

func TestViewsEqualTheirRebuildsAndLoadWithKills(t *testing.T) {
	testscale.Long(t)
	viewsCheck(t, testscale.N(20), true)
}

// The rows of a replay need no database, so many more programs can run.
func TestViewsReplayAsTheirModel(t *testing.T) {
	check(t, 500, func(t *rapid.T) {
		events := viewsRecorded(t, viewsDrawAppends(t))
		for _, v := range viewsDrawProgram(t).Views {
			rows, err := viewsReplay(v.view(), events)
			if diff := cmp.Diff(v.model(t, events), rows); err != nil || diff != "" {
				t.Errorf("%+v: error %v, -model +replay:\n%.1500s", v, err, diff)
			}
		}
	})
}

func TestViewsOfStatesNameUnstorableFields(t *testing.T) {
	check(t, 1000, func(t *rapid.T) {
		events := viewsRecorded(t, viewsDrawAppends(t))
		bad := rapid.SampledFrom(viewsUnstorable).Draw(t, "value")
		version := rapid.IntRange(40, 90).Draw(t, "version")
		typ := aggregate.Define("thing", func(s viewsState, _ viewsEvent) viewsState {
			if s.Lines = append(s.Lines, viewsLine{}); len(s.Lines) == version {
				s.Lines[0] = bad.line
			}
			return s
		}, viewsCatalog)
		_, err := viewsReplay(projection.View[string, viewsState]{Name: "states", Version: 1, Folds: projection.StateOf(typ)}, events)
		for _, want := range []string{"Lines[]." + bad.field, "OnAll", fmt.Sprintf("version %d ", version)} {
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Fatalf("the error lacks %q: %v", want, err)
			}
		}
	})
}

func viewsCheck(t *testing.T, programs int, kills bool) {
	checkExactly(t, programs, func(r *rapid.T) {
		program := viewsDrawProgram(r)
		appends := viewsDrawAppends(r)
		if rapid.Bool().Draw(r, "in the caller's transaction") {
			program.useCallerTx()
		}
		if rapid.Bool().Draw(r, "imported") {
			program.Import = &viewsImport{RunEffects: rapid.Bool().Draw(r, "effects"), LeaveOutChanged: rapid.Bool().Draw(r, "leave out")}
		}
		if !t.Run("program", func(t *testing.T) { viewsStart(t, program, kills).run(appends) }) {
			r.Fatalf("the law fails for %+v", program)
		}
	})
}

func (p viewsProgram) app(pool *pgxpool.Pool, cfg daybook.Config) *daybook.App {
	cfg.Tenants = p.Tenants
	cfg.Projections.BatchSize = p.BatchSize
	cfg.Store.ViewInterval = p.ViewInterval
	cfg.MaxConns = apptest.FewConns
	app := daybook.New(pool, cfg)
	for _, v := range p.Views {
		app.Project(v.view())
	}
	return app
}

const viewsProgramVariable = "DAYBOOK_TEST_VIEWS_PROGRAM"

// viewsChild runs the workers of a program.
func viewsChild(ctx context.Context, w livetest.Worker) error {
	var p viewsProgram
	if err := json.Unmarshal([]byte(os.Getenv(viewsProgramVariable)), &p); err != nil {
		return err
	}
	return p.app(w.Pool, daybook.Config{Lease: 2 * time.Second, Logger: slog.New(slog.NewTextHandler(os.Stdout, nil))}).Run(ctx)
}

// viewsWorld is a running program.
type viewsWorld struct {
	viewsProgram
	t       *testing.T
	pool    *pgxpool.Pool
	app     *daybook.App
	log     livetest.LogBuffer
	tenants map[string]context.Context
	child   *livetest.Process // nil if app runs the workers
}

func viewsStart(t *testing.T, p viewsProgram, kills bool) *viewsWorld {
	w := &viewsWorld{viewsProgram: p, t: t, pool: pgtest.New(t), tenants: map[string]context.Context{"": t.Context()}}
	cfg := daybook.Config{Logger: w.log.Logger()}
	if kills {
		cfg.Roles = []daybook.Role{daybook.API}
	}
	w.app = p.app(w.pool, cfg)
	t.Cleanup(w.app.Close)
	apptest.Start(t, w.app)
	unique := "seat"
	if p.Tenants {
		unique = "tenant, seat"
		w.tenants = map[string]context.Context{"acme": apptest.AddTenant(t, w.app, "acme"), "zeta": apptest.AddTenant(t, w.app, "zeta")}
	}
	for _, v := range p.Views {
		if v.Unique {
			livetest.Exec(t, w.pool, "CREATE UNIQUE INDEX ON readmodels."+v.Name+"_v1 ("+unique+") WHERE seat <> 0")
		}
	}
	if kills {
		w.spawn()
	}
	return w
}

func (w *viewsWorld) spawn() {
	program, err := json.Marshal(w.viewsProgram)
	livetest.Check(w.t, err)
	w.child = livetest.Spawn(w.t, livetest.Child{
		DB: w.pool, Role: "rebuilt views", Env: []string{viewsProgramVariable + "=" + string(program)},
		OnLine: func(line string) bool {
			fmt.Fprintln(&w.log, line)
			return true
		},
	})
}

// crash replaces the child process, if there is one.
func (w *viewsWorld) crash() {
	if w.child != nil {
		w.child.Kill()
		w.child.Wait()
		w.spawn()
	}
}

func (w *viewsWorld) run(appends []viewsAppend) {
	t := w.t
	for i, a := range appends {
		if i == 0 && w.Import != nil {
			w.importFirst(a)
		} else {
			livetest.Check(t, w.append(a))
		}
		switch i % 3 {
		case 0:
			livetest.Check(t, apptest.WaitIdle(t, w.app))
		case 1:
			w.crash()
		}
	}
	var writers sync.WaitGroup
	var errs [viewsStreams]error
	for stream := range viewsStreams {
		var a viewsAppend
		a[stream] = []viewsEvent{{N: stream}}
		writers.Go(func() { errs[stream] = w.append(a) })
	}
	writers.Wait()
	livetest.Check(t, errors.Join(errs[:]...))
	if w.Import != nil && w.Import.LeaveOutChanged {
		w.importFirst(appends[0]) // skips what is stored
	}
	w.compare(false)

	ops := admin.New(w.pool, "")
	for _, v := range w.Views {
		livetest.Check(t, ops.Rebuild(t.Context(), v.Name))
	}
	livetest.Check(t, w.append(appends[0]))
	w.crash()
	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
	defer cancel()
	for _, v := range w.Views {
		livetest.Check(t, ops.Wait(ctx, v.Name, nil))
	}
	w.compare(true)
}

// append stores a in each tenant.
func (w *viewsWorld) append(a viewsAppend) error {
	for _, tenant := range slices.Sorted(maps.Keys(w.tenants)) {
		writes, err := a.writes(tenant)
		if err != nil {
			return err
		}
		ctx := w.tenants[tenant]
		if w.InCallerTx {
			err = pgx.BeginFunc(ctx, w.pool, func(tx pgx.Tx) error { return appendEach(ctx, w.app.WithTx(tx), writes) })
		} else {
			_, err = w.app.Store().Append(ctx, writes...)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// importFirst imports a as the first events of its streams, in each tenant.
func (w *viewsWorld) importFirst(a viewsAppend) {
	aggregate.NewRepository(w.app.Store(), w.Views[0].aggregate()) // the App learns of the aggregate
	for _, tenant := range slices.Sorted(maps.Keys(w.tenants)) {
		_, err := w.app.Import(w.tenants[tenant], func(yield func(eventstore.Event[any], error) bool) {
			for stream, events := range a {
				for i, e := range events {
					if !yield(eventstore.Event[any]{Stream: eventstore.NewStreamID("thing", strconv.Itoa(stream)), Version: eventstore.Version(i + 1), Payload: e}, nil) {
						return
					}
				}
			}
		}, daybook.ImportOptions{RunEffects: w.Import.RunEffects, LeaveOutChanged: w.Import.LeaveOutChanged})
		livetest.Check(w.t, err)
	}
}

// compare checks each view against its model, and the model of a state view against Load.
func (w *viewsWorld) compare(rebuilt bool) {
	t := w.t
	livetest.Check(t, apptest.WaitIdle(t, w.app))
	store, err := w.app.Open(t.Context())
	livetest.Check(t, err)
	for _, ctx := range w.tenants {
		var events []eventstore.RecordedEvent
		for e, err := range store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}) {
			livetest.Check(t, err)
			events = append(events, e)
		}
		for _, v := range w.Views {
			want := v.model(t, events)
			got := map[string]viewsState{}
			for row, err := range v.view().All(ctx, w.pool) {
				livetest.Check(t, err)
				got[row.Key] = row.State
			}
			if diff := cmp.Diff(want, got); diff != "" && (rebuilt || !w.reportsOrder(v)) {
				t.Errorf("%+v differs without a report (rebuilt: %t): -model +view:\n%.1500s", v, rebuilt, diff)
			}
			if v.Kind == viewsOfState {
				w.wantLoaded(ctx, v, want)
			}
		}
	}
}

func (w *viewsWorld) wantLoaded(ctx context.Context, v viewsSpec, states map[string]viewsState) {
	things := aggregate.NewRepository(w.app.Store(), v.aggregate())
	for id, want := range states {
		loaded, err := things.Load(ctx, id)
		if diff := cmp.Diff(want, loaded.State); err != nil || diff != "" {
			w.t.Errorf("%+v: error %v, -model +Load:\n%.1500s", v, err, diff)
		}
	}
}

// reportsOrder reports whether v may fold out of log order, and has the finding for that.
func (w *viewsWorld) reportsOrder(v viewsSpec) bool {
	if !v.Inline || v.Kind != viewsShared {
		return false
	}
	found, err := w.app.Findings(w.t.Context())
	livetest.Check(w.t, err)
	return slices.ContainsFunc(found, func(f daybook.Finding) bool { return f.ID() == "view-depends-on-order:"+v.Name })
}

// model is the oracle. It folds a state view in memory, and stores and reads any other row after each event.
func (v viewsSpec) model(t rapid.TB, events []eventstore.RecordedEvent) map[string]viewsState {
	rows := map[string]viewsState{}
	for _, recorded := range events {
		parts, err := viewsCatalog.DecodeAll(recorded)
		if err != nil {
			t.Fatal(err)
		}
		e := parts[0].Payload.(viewsEvent)
		for _, key := range v.keys(recorded.ShortStream().ID, e) {
			rows[key] = v.evolve(rows[key], e)
			if v.Kind != viewsOfState {
				rows[key] = rows[key].stored(t)
			}
			if v.Kind != viewsOfState && v.gone(rows[key]) {
				delete(rows, key)
			}
		}
	}
	maps.DeleteFunc(rows, func(_ string, s viewsState) bool { return v.gone(s) }) // a state outlives its row
	return rows
}

func (s viewsState) stored(t rapid.TB) (back viewsState) {
	s.Seen = s.Seen.Truncate(time.Microsecond)
	s.Local = s.Local.UTC()
	data, err := json.Marshal(s)
	if err := errors.Join(err, json.Unmarshal(data, &back)); err != nil {
		t.Fatal(err)
	}
	return back
}

func (a viewsAppend) writes(tenant string) (writes []eventstore.Write, _ error) {
	for stream, events := range a {
		var encoded []eventstore.EventData
		for _, e := range events {
			data, err := viewsCatalog.Encode(e)
			if err != nil {
				return nil, err
			}
			encoded = append(encoded, data)
		}
		if len(encoded) > 0 {
			id := eventstore.NewStreamID("thing", strconv.Itoa(stream)).InTenant(tenant)
			writes = append(writes, eventstore.To(id, eventstore.AnyVersion, encoded...))
		}
	}
	return writes, nil
}

func viewsRecorded(t *rapid.T, appends []viewsAppend) (events []eventstore.RecordedEvent) {
	versions := map[eventstore.StreamID]eventstore.Version{}
	for _, a := range appends {
		writes, err := a.writes("")
		if err != nil {
			t.Fatal(err)
		}
		for _, w := range writes {
			for _, data := range w.Events {
				versions[w.Stream]++
				events = append(events, eventstore.RecordedEvent{EventData: data, Stream: w.Stream, Version: versions[w.Stream]})
			}
		}
	}
	return events
}

func viewsReplay(view projection.View[string, viewsState], events []eventstore.RecordedEvent) (map[string]viewsState, error) {
	return view.Replay(func(yield func(eventstore.RecordedEvent, error) bool) {
		for _, e := range events {
			if !yield(e, nil) {
				return
			}
		}
	})
}
