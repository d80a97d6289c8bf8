package e2e_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

type (
	jarFilled struct{ Owner string }
	jarSigned struct {
		Member string `privacy:"subject"`
		Name   string `privacy:"personal"`
	}
	coinJar struct {
		Coins map[string]int
		At    time.Time
	}
)

const jarOwner = "owner-that-is-never-logged"

// coinJars is a program with each mistake once, and with the correct aggregate "sound".
type coinJars struct {
	event        any
	catalog      *eventstore.Catalog
	repositories []*aggregate.Repository[coinJar, any]
	soundFolds   atomic.Int64
}

var jarFindings = []string{
	"evolve-matches-pointer:deaf", "fold-not-pure:clocked", "fold-not-pure:lottery", "fold-not-pure:raffle",
}

func jarsOf[E any](event E) (*coinJars, func(*daybook.App)) {
	j := &coinJars{event: event, catalog: eventstore.NewCatalog(eventstore.TypeOf[E]("jar.filled"))}
	fill := func(s coinJar, _ any) coinJar {
		return coinJar{Coins: map[string]int{jarOwner: s.Coins[jarOwner] + 10}}
	}
	draw := func(int64, projection.Event[E]) int64 { return rand.Int64() }
	return j, func(app *daybook.App) {
		for category, evolve := range map[string]func(coinJar, any) coinJar{
			"sound":   func(s coinJar, e any) coinJar { j.soundFolds.Add(1); return fill(s, e) },
			"clocked": func(coinJar, any) coinJar { return coinJar{At: time.Now()} },
			"deaf": func(s coinJar, e any) coinJar {
				if _, ok := e.(*E); ok {
					return fill(s, e)
				}
				return s
			},
		} {
			j.repositories = append(j.repositories, daybook.Aggregate(app, aggregate.Define(category, evolve, j.catalog)))
		}
		app.Project(projection.View[string, int64]{
			Name: "lottery", Version: 1, Events: j.catalog, Inline: true,
			Folds: []projection.Fold[string, int64]{projection.On(projection.ByStreamName, draw)},
		})
		app.Project(window.New(window.Config[int64]{
			Name: "raffle", Version: 1, Events: j.catalog, Windows: window.Tumbling(time.Hour),
			Folds: []window.Fold[int64]{window.On(
				func(e projection.Event[E]) (string, time.Time) { return "all", e.RecordedAt },
				func(n int64, e projection.Event[E]) (int64, error) { return draw(n, e), nil },
			)},
		}))
	}
}

// fill decides twice on each aggregate.
func (j *coinJars) fill(ctx context.Context, app *daybook.App) error {
	_, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
		for _, r := range slices.Repeat(j.repositories, 2) {
			r.In(w, "1").Append(j.event)
		}
		return nil
	})
	return err
}

// errorList records the errors of a test instead of failing it.
type errorList struct {
	testing.TB
	lines []string
}

func (l *errorList) Errorf(format string, args ...any) {
	l.lines = append(l.lines, fmt.Sprintf(format, args...))
}

func TestDaybooktestFailsWhereAReplayDiffers(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cfg  daybook.Config
		want []string
	}{
		"tenants":  {daybook.Config{Tenants: true}, jarFindings},
		"accepted": {daybook.Config{Accept: []string{"fold-not-pure"}}, jarFindings[:1]},
	} {
		failures := &errorList{}
		t.Run(name, func(t *testing.T) {
			failures.TB = t
			jars, register := jarsOf(jarSigned{Member: "1", Name: "Ada"})
			app := daybooktest.Start(failures, c.cfg, register)
			ctx := t.Context()
			if c.cfg.Tenants {
				ctx = apptest.AddTenant(t, app.App, "acme")
			}
			livetest.Check(t, jars.fill(ctx, app.App))
		})
		got := strings.Join(failures.lines, "\n")
		lacks := func(part string) bool { return !strings.Contains(got, part) }
		if len(failures.lines) != len(c.want) || slices.ContainsFunc(c.want, lacks) {
			t.Errorf("%s: want %q, got:\n%s", name, c.want, got)
		}
	}
}

func TestDevelopmentReportsWhereAReplayDiffers(t *testing.T) {
	t.Parallel()
	w := newWorkbench(t)
	run := func() (*coinJars, *daybook.App) {
		jars, register := jarsOf(jarFilled{jarOwner})
		app := w.build(register)
		livetest.Check(t, app.Migrate(t.Context()))
		livetest.Check(t, jars.fill(t.Context(), app))
		return jars, app
	}
	logged := func(times int) bool {
		return !slices.ContainsFunc(jarFindings, func(id string) bool {
			return strings.Count(w.log.String(), "code="+strings.Replace(id, ":", " subject=", 1)) != times
		})
	}
	listed := func(app *daybook.App) (ids []string) {
		found, err := app.Findings(t.Context())
		livetest.Check(t, err)
		for _, f := range found {
			if slices.Contains(jarFindings, f.ID()) || f.Subject == "sound" {
				ids = append(ids, f.ID())
			}
		}
		slices.Sort(ids)
		return ids
	}

	_, app := run()
	livetest.Eventually(t, "each finding is logged", func() bool { return logged(1) }, w.log.String)
	if got := listed(app); !slices.Equal(got, jarFindings) {
		t.Errorf("the findings are %q, want %q", got, jarFindings)
	}

	_, app = run()
	app.Close()
	if !logged(2) || strings.Contains(w.log.String(), jarOwner) {
		t.Errorf("want a short program to log each finding, without values; got:\n%s", w.log.String())
	}

	livetest.Check(t, development.Unmark(t.Context(), w.pool))
	jars, app := run()
	folds := jars.soundFolds.Load()
	got := listed(app)
	app.Close()
	if extra := jars.soundFolds.Load() - folds; len(got) > 0 || extra > 0 {
		t.Errorf("an ordinary database has the findings %q and %d further folds, want none", got, extra)
	}
}
