package e2e_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

func TestRehearseChanges(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type (
		note       struct{ Text string }
		longerNote struct {
			Text  string
			Stars int
		}
		notes       struct{ Last note }
		longerNotes struct{ Last longerNote }
	)
	inline := func(fold func(tillRow, projection.Event[tillRung]) tillRow) projection.Definition {
		v := tillView("instant", 1, fold)
		v.Inline = true
		return v
	}
	deployed := deployedTills()
	deployed.sagas = []saga.Definition{reviewSaga[tillReview](1, "approve")}
	deployed.views = append(deployed.views, inline(addSale),
		tillView("notes", 1, func(notes, projection.Event[tillRung]) notes { return notes{note{"sold"}} }))
	pool := deployed.fill(t)
	defer keepsContents(t, pool)()
	allTills := livetest.QueryColumn[string](t, pool, "SELECT key FROM readmodels.takings ORDER BY 1")
	next := func(t *testing.T, change func(*tillRelease), problems ...string) daybook.Rehearsal {
		t.Helper()
		r := deployed
		r.views = slices.Clone(r.views)
		change(&r)
		return wantProblems(t.Context(), t, r.app(t, pool), problems...)
	}
	capEvolve := func(s tillState, e tillRung) tillState { return tillState{s.Cents + min(e.Cents, 1000), s.Sales + 1} }

	t.Run("unchanged", func(t *testing.T) {
		report := next(t, func(*tillRelease) {})
		for _, title := range []string{"view takings", "view instant", "view notes", "aggregate till", "snapshots till", "saga review"} {
			wantPart(t, report, title, 12)
		}
	})
	t.Run("fold", func(t *testing.T) {
		report := next(t, func(r *tillRelease) {
			r.views[0] = tillView("takings", 1, capSale)
			r.views[1] = inline(capSale)
		}, "rows-change:instant", "rows-change:takings")
		wantPart(t, report, "view takings", 12, largeTills...)
		wantPart(t, report, "view instant", 12, largeTills...)
		wantInReport(t, report, "3 of 12 rows change (cents): 03, 07, 11", "raise Version")
	})
	t.Run("accepted", func(t *testing.T) {
		report := next(t, func(r *tillRelease) {
			r.views[0] = tillView("takings", 1, capSale)
			r.evolve = capEvolve
			r.cfg.Accept = []string{"rows-change:takings", "aggregate-changes"}
		})
		wantPart(t, report, "view takings", 12, largeTills...)
	})
	t.Run("rows that appear and disappear", func(t *testing.T) {
		report := next(t, func(r *tillRelease) {
			v := tillView("takings", 1, addSale)
			v.Folds[0] = projection.On(func(e projection.Event[tillRung]) string {
				return strings.Replace(e.Stream.ID, "05", "\x1b[2J\n\t", 1)
			}, addSale)
			r.views[0] = v
		}, "rows-change:takings")
		wantPart(t, report, "view takings", 13, "\x1b[2J\n\t", "05")
		wantInReport(t, report, "1 appear and 1 disappear: \uFFFD[2J  , 05")
	})
	t.Run("higher version", func(t *testing.T) {
		type row struct{ Cents, Largest int64 }
		report := next(t, func(r *tillRelease) {
			r.views[0] = tillView("takings", 2, func(r row, e projection.Event[tillRung]) row {
				return row{r.Cents + min(e.Payload.Cents, 1000), max(r.Largest, e.Payload.Cents)}
			})
		})
		wantPart(t, report, "view takings", 12, largeTills...)
		wantInReport(t, report, "will be built; 3 of 12 rows change from v1 (cents)", "columns largest, sales")
	})
	t.Run("higher version with another key", func(t *testing.T) {
		report := next(t, func(r *tillRelease) {
			r.views[0] = projection.View[int64, tillRow]{Name: "takings", Version: 2, Events: saleEvents, Folds: []projection.Fold[int64, tillRow]{
				projection.On(func(e projection.Event[tillRung]) int64 { return e.Payload.Cents }, addSale),
			}}
		})
		wantInReport(t, report, "fold into 3 rows", "v1 has another key")
	})
	t.Run("new field of a document", func(t *testing.T) {
		report := next(t, func(r *tillRelease) {
			r.views[2] = tillView("notes", 2, func(n longerNotes, e projection.Event[tillRung]) longerNotes {
				return longerNotes{longerNote{"sold", max(n.Last.Stars, int(e.Payload.Cents/tillLarge))}}
			})
		})
		wantPart(t, report, "view notes", 12, largeTills...)
	})
	t.Run("new parts", func(t *testing.T) {
		report := next(t, func(r *tillRelease) {
			r.events = eventstore.NewCatalog(eventstore.TypeOf[tillRung]("till.rung",
				eventstore.Tagged("amount", func(tillRung) string { return "any" })))
			r.sagas = append(slices.Clip(r.sagas), reviewSaga[tillReview](2, "decide"))
			r.views = append(r.views, tillView("fresh", 1, addSale), projection.Projection{
				Name: "search", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: saleEvents,
				Setup: func(context.Context, pgx.Tx) error { t.Error("Setup was called"); return nil },
				Handlers: []projection.Handler{projection.Handle(func(context.Context, pgx.Tx, projection.Event[tillRung]) error {
					t.Error("a handler was called")
					return nil
				})},
			})
		})
		wantInReport(t, report, "will be built; the events fold into 12 rows", "not compared: SQL handlers", "key amount", "saga review v2")
	})
	t.Run("fold that panics", func(t *testing.T) {
		report := next(t, func(r *tillRelease) {
			r.views = append(r.views, tillView("fresh", 1, func(r tillRow, e projection.Event[tillRung]) tillRow {
				return tillRow{Cents: 1 / (e.Payload.Cents - tillLarge)}
			}))
		}, "view-fails:fresh")
		wantInReport(t, report, "till-03", "divide by zero")
		if strings.Contains(report.String(), "goroutine") {
			t.Errorf("the report has a stack:\n%s", report)
		}
	})
	t.Run("Evolve", func(t *testing.T) {
		report := next(t, func(r *tillRelease) { r.evolve = capEvolve }, "aggregate-changes:till")
		wantPart(t, report, "snapshots till", 12, largeTills...)
		wantInReport(t, report, "3 of 12 snapshots differ (Cents)")
	})
	t.Run("Evolve with a raised revision", func(t *testing.T) {
		report := next(t, func(r *tillRelease) {
			r.evolve = capEvolve
			r.revision = 1
		})
		wantInReport(t, report, "not compared: 12 snapshots of another revision")
	})
	t.Run("new state field", func(t *testing.T) {
		type state struct{ Cents, Sales, Last int64 }
		report := next(t, func(r *tillRelease) {
			r.aggregate = func(app *daybook.App, r tillRelease) {
				registerTills(app, r, func(s state, e tillRung) state { return state{s.Cents + e.Cents, s.Sales + 1, e.Cents} })
			}
		})
		wantPart(t, report, "aggregate till", 12)
		wantPart(t, report, "snapshots till", 0)
	})
	t.Run("Evolve that panics", func(t *testing.T) {
		report := next(t, func(r *tillRelease) {
			r.evolve = func(s tillState, e tillRung) tillState {
				if e.Cents == tillLarge {
					panic("too large")
				}
				return deployed.evolve(s, e)
			}
		}, "aggregate-unreadable:till")
		wantPart(t, report, "aggregate till", 12, largeTills...)
		wantInReport(t, report, "too large")
	})
	t.Run("upcaster", func(t *testing.T) {
		type before tillRung
		withUpcaster := func(upcast func(before) (tillRung, error)) func(*tillRelease) {
			return func(r *tillRelease) {
				r.events = eventstore.NewCatalog(eventstore.TypeOf[tillRung]("till.rung", eventstore.Upcast(1, upcast)))
				v := tillView("takings", 1, addSale)
				v.Events = r.events
				r.views = []projection.Definition{v}
				r.sagas = nil
				r.cfg.Accept = []string{"saga-stranded", "saga-unregistered", "inline-projection-unregistered"}
			}
		}
		report := next(t, withUpcaster(func(e before) (tillRung, error) { return tillRung{min(e.Cents, 1000)}, nil }), "rows-change:takings")
		wantPart(t, report, "view takings", 12, largeTills...)
		report = next(t, withUpcaster(func(e before) (tillRung, error) {
			if e.Cents == tillLarge {
				return tillRung{}, errors.New("too large")
			}
			return tillRung(e), nil
		}), "start-refused", "view-fails:takings", "aggregate-unreadable:till")
		wantPart(t, report, "aggregate till", 12, largeTills...)
	})
	t.Run("saga", func(t *testing.T) {
		for _, c := range []struct {
			sagas    []saga.Definition
			problems []string
			text     string
		}{
			{nil, []string{"start-refused"}, "this version is not registered"},
			{[]saga.Definition{reviewSaga[tillReview](2, "approve")}, []string{"start-refused"}, "this version is not registered"},
			{[]saga.Definition{reviewSaga[tillReview](1, "decide")}, []string{"start-refused"}, `no longer has step "approve"`},
			{[]saga.Definition{reviewSaga[struct{ Till int }](1, "approve")}, []string{"start-refused"}, "a state cannot be read"},
		} {
			report := next(t, func(r *tillRelease) { r.sagas = c.sagas }, append(c.problems, "saga-stranded:review")...)
			wantPart(t, report, "saga review", 12, allTills...)
			wantInReport(t, report, c.text)
		}
	})
	t.Run("refused start", func(t *testing.T) {
		report := next(t, func(r *tillRelease) {
			r.views[0] = tillView("takings", 1, func(r struct{ Cents int64 }, e projection.Event[tillRung]) struct{ Cents int64 } {
				r.Cents += e.Payload.Cents
				return r
			})
			r.cfg.Accept = []string{"start-refused"}
		}, "start-refused")
		if _, ok := errors.AsType[*projection.ShapeError](report.Err()); !ok {
			t.Errorf("got %v, want a ShapeError", report.Err())
		}
	})
	t.Run("a finding", func(t *testing.T) {
		report := next(t, func(r *tillRelease) { r.views = slices.Delete(r.views, 1, 2) }, "start-refused")
		wantInReport(t, report, "inline-projection-unregistered:instant")
		if !errors.Is(report.Err(), daybook.ErrFinding) {
			t.Errorf("got %v, want ErrFinding", report.Err())
		}
	})
}

func TestRehearseNeedsOnlyToRead(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	r := deployedTills()
	owner := r.fill(t)
	r.views[0] = tillView("takings", 1, capSale)
	r.cfg.Store.SessionPooler = true // skips the connection that detects a pooler
	cfg := owner.Config()
	cfg.PrepareConn = func(_ context.Context, conn *pgx.Conn) (bool, error) {
		if !pgsql.ReadOnly(conn) {
			t.Error("the rehearsal uses a connection that can write")
		}
		return true, nil
	}
	wantProblems(t.Context(), t, r.app(t, livetest.Connect(t, cfg)), "rows-change:takings")

	role := livetest.RuntimeRole(t, owner, "daybook", "GRANT SELECT ON ALL TABLES IN SCHEMA readmodels")
	name := pgx.Identifier{role.Config().ConnConfig.User}.Sanitize()
	wantPart(t, wantProblems(t.Context(), t, r.app(t, role), "rows-change:takings"), "view takings", 12, largeTills...)
	livetest.Exec(t, owner, "REVOKE INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA daybook FROM "+name)
	wantPart(t, wantProblems(t.Context(), t, r.app(t, role), "rows-change:takings"), "view takings", 12, largeTills...)

	for table, condition := range map[string]string{"readmodels.takings_v1": "key <> '03'", "daybook.events": "stream_id <> 'till-03'", "daybook.sagas": "false"} {
		livetest.Exec(t, owner, "ALTER TABLE "+table+" ENABLE ROW LEVEL SECURITY; CREATE POLICY hides ON "+table+" USING ("+condition+")")
		report, err := r.app(t, role).Rehearse(t.Context())
		apptest.WantError(t, errors.Join(err, report.Err()), "row-level security", table)
		wantInReport(t, report, "not compared: everything else")
		livetest.Exec(t, owner, "ALTER POLICY hides ON "+table+" USING (true)")
	}
	wantProblems(t.Context(), t, r.app(t, role), "rows-change:takings")
}

// Behind a pooler, the session's default cannot be set.
func TestRehearsalChecksCannotWriteInASharedSession(t *testing.T) {
	t.Parallel()
	cfg := pgtest.New(t).Config()
	cfg.MaxConns = 1
	pgsql.ForbidWrites(cfg)
	pool := livetest.Connect(t, cfg)
	livetest.Exec(t, pool, "SET default_transaction_read_only = off")
	if _, err := pgsql.Maintenance(pool).Exec(t.Context(), "DELETE FROM daybook.shapes"); !pgsql.Is(err, pgsql.ReadOnlyTransaction) {
		t.Errorf("got %v, want the error of a read-only transaction", err)
	}
}

func TestRehearseReadsSeveralPages(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	r := deployedTills()
	pool := r.fill(t)
	// Closed copies of a large till. The one with a single event makes a statement end inside a stream.
	const copies = 25_100
	livetest.Exec(t, pool, `
WITH ids AS (SELECT 'till-c' || n AS id, n FROM generate_series(0, $1::int) n),
streams AS (INSERT INTO daybook.streams (stream_id, version, partition, closed) SELECT id, least(n + 1, 2), 0, true FROM ids),
events AS (
  INSERT INTO daybook.events (version, id, partition, stream_id, type, content_type, data)
  SELECT version, gen_random_uuid(), 0, ids.id, type, content_type, data FROM ids, daybook.events
   WHERE stream_id = 'till-03' AND version <= n + 1 ORDER BY version RETURNING stream_id, version, position)
INSERT INTO daybook.stream_snapshots (stream_id, fingerprint, version, position, content_type, data)
SELECT e.stream_id, s.fingerprint, e.version, e.position, s.content_type, s.data
  FROM events e JOIN daybook.stream_snapshots s ON s.stream_id = 'till-03' AND s.version = e.version WHERE e.stream_id LIKE '%0'`, copies)
	r.evolve = func(s tillState, e tillRung) tillState { return tillState{s.Cents + min(e.Cents, 1000), s.Sales + 1} }
	r.views = append(r.views, tillView("fresh", 1, addSale))
	report := wantProblems(t.Context(), t, r.app(t, pool), "aggregate-changes:till")
	wantPart(t, report, "aggregate till", 13+copies)
	wantPart(t, report, "view fresh", 13+copies)
	wantInReport(t, report, "2513 of 2522 snapshots differ (Cents): 03, 07, 11, c10, c100, c1000, c10000, c10010, c10020, c10030, …")
}

func TestRehearseAVersionThatIsNotActive(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	r := deployedTills()
	pool := r.fill(t)
	release := func(fold func(tillRow, projection.Event[tillRung]) tillRow) *daybook.App {
		v := tillView("takings", 2, fold)
		v.ManualSwitch = true
		r.views = []projection.Definition{v}
		return r.app(t, pool)
	}
	apptest.Start(t, release(addSale))
	livetest.Until(t, pool, "version 2 is built", "SELECT count(*) = 12 AND sum(sales) = 24 FROM readmodels.takings_v2")
	report := wantProblems(t.Context(), t, release(capSale), "rows-change:takings")
	wantInReport(t, report, "not active yet; 3 of 12 rows change from v1 (cents)", "not active yet; 3 of 12 rows change (cents)")
}

func TestRehearseRefusesAnOlderSchema(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	livetest.Exec(t, pool, "DELETE FROM daybook.migrations WHERE version = (SELECT max(version) FROM daybook.migrations)")
	report, err := deployedTills().app(t, pool).Rehearse(t.Context())
	apptest.WantError(t, errors.Join(err, report.Err()), "a copy of the database that you have migrated")
	wantInReport(t, report, "not compared: everything else")
}

func TestRehearseARollback(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type refunded struct{ Cents int64 }
	previous := deployedTills()
	pool := previous.fill(t)
	current := deployedTills()
	current.views[0] = tillView("takings", 2, capSale)
	app := apptest.Start(t, current.app(t, pool))
	livetest.Check(t, apptest.WaitIdle(t, app))
	report := wantProblems(t.Context(), t, previous.app(t, pool))
	wantPart(t, report, "view takings", 12, largeTills...)
	wantInReport(t, report, "rows change from v2")

	// A later release stores an event that the previous one does not know.
	data, err := eventstore.NewCatalog(eventstore.TypeOf[refunded]("till.refunded")).Encode(refunded{1})
	livetest.Check(t, err)
	_, err = app.Store().Append(t.Context(), eventstore.Write{
		Stream: eventstore.NewStreamID("till", "04"), Expected: eventstore.Exactly(2), Events: []eventstore.EventData{data},
	})
	livetest.Check(t, err)
	wantPart(t, wantProblems(t.Context(), t, previous.app(t, pool), "aggregate-unreadable:till"), "aggregate till", 12, "04")
}
