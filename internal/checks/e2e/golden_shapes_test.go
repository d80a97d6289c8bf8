package e2e_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/shapetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// These are successive versions of one stored type.
type (
	goldenAmount struct{ Amount int64 }
	goldenSum    struct{ Sum int64 }
	goldenText   struct{ Amount string }
	goldenNote   struct {
		Amount int64
		Note   string `oldcode:"ignore"`
	}
	goldenAlias struct {
		Sum int64 `msgpack:",alias:Amount" oldcode:"wait"`
	}
	goldenTree struct {
		Left, Right []goldenTree
		ByName      map[string]*goldenAmount
		Total       goldenAmount
	}
)

// goldenCheck compares the shapes of some types with the golden file at path.
type goldenCheck func(t testing.TB, path string)

func goldenEvents[E any](name string, opts ...eventstore.TypeOption) goldenCheck {
	return func(t testing.TB, path string) {
		types := upcast.Of(eventstore.NewCatalog(eventstore.TypeOf[E](name, opts...)))
		shapetest.Check(t, path, shape.Scope{Name: "events", Set: shape.Set{Kind: shape.Event, Types: types}})
	}
}

func goldenApp(register func(*daybook.App)) goldenCheck {
	return func(t testing.TB, path string) { daybooktest.CheckShapes(t, path, daybook.Config{}, register) }
}

// goldenUses returns a check for each way in which an application can store a T.
func goldenUses[T any](steps ...eventstore.TypeOption) map[string]goldenCheck {
	events := eventstore.NewCatalog(eventstore.TypeOf[T]("paid", steps...))
	return map[string]goldenCheck{
		"catalog": goldenEvents[T]("paid", steps...),
		"aggregate": goldenApp(func(app *daybook.App) {
			daybook.Aggregate(app, aggregate.Define("fine", func(n int, _ T) int { return n }, events))
		}),
		"view": goldenApp(func(app *daybook.App) {
			app.Project(projection.View[string, int64]{Name: "paid", Version: 1, Events: events, Folds: []projection.Fold[string, int64]{
				projection.On(projection.ByStream, func(n int64, _ projection.Event[T]) int64 { return n }),
			}})
		}),
		"command": goldenApp(func(app *daybook.App) {
			daybook.Handle(app, "pay", func(context.Context, string, T) (bus.Reply, error) { return bus.Reply{}, nil }, bus.Upcasters(steps...), bus.CallsOut())
		}),
		"saga": goldenApp(apptest.WithSagas(saga.Define(saga.Process[T]{
			Name: "refund", Version: 1, Events: apptest.Events, StateUpcasters: steps,
			Start: saga.StartOn(func(saga.Event[apptest.Placed]) (s T) { return s }),
			Steps: []saga.Step[T]{{Name: "pay", Do: saga.Send(func(T) (string, apptest.Pay) { return "1", apptest.Pay{} }), NothingToUndo: "test"}},
		}))),
	}
}

// goldenFailure captures the failure of a check.
type goldenFailure struct {
	testing.TB
	err error
}

func (f *goldenFailure) Fatalf(format string, args ...any) { f.Fatal(fmt.Sprintf(format, args...)) }
func (f *goldenFailure) Fatal(args ...any) {
	f.err = errors.New(fmt.Sprint(args...))
	runtime.Goexit()
}

type goldenFile struct {
	t    *testing.T
	path string
}

func newGoldenFile(t *testing.T) goldenFile {
	return goldenFile{t, filepath.Join(t.TempDir(), "testdata", "shapes.json")}
}

func (g goldenFile) run(check goldenCheck, update bool) error {
	g.t.Setenv("DAYBOOK_UPDATE_SHAPES", strconv.FormatBool(update))
	failure := &goldenFailure{TB: g.t}
	var done sync.WaitGroup
	done.Go(func() { check(failure, g.path) })
	done.Wait()
	return failure.err
}

func (g goldenFile) content() []byte {
	data, err := os.ReadFile(g.path)
	livetest.Check(g.t, err)
	return data
}

// wantAccepted expects check to fail with an error that contains want, and to pass after the file is updated.
func (g goldenFile) wantAccepted(check goldenCheck, want string) {
	g.t.Helper()
	apptest.WantError(g.t, g.run(check, false), want, "DAYBOOK_UPDATE_SHAPES=1")
	livetest.Check(g.t, g.run(check, true))
	livetest.Check(g.t, g.run(check, false))
}

// wantRefused expects check to fail with an error that contains want, even in update mode.
func (g goldenFile) wantRefused(check goldenCheck, want string) {
	g.t.Helper()
	before := g.content()
	apptest.WantError(g.t, g.run(check, false), want)
	apptest.WantError(g.t, g.run(check, true), want)
	if !bytes.Equal(g.content(), before) {
		g.t.Error("a refused update changed the file")
	}
}

func TestGoldenFileRefusesUndeclaredChanges(t *testing.T) {
	rename, drop := eventstore.RenameField(1, "Amount", "Sum"), eventstore.DropField(1, "Note")
	for use, first := range goldenUses[goldenAmount]() {
		t.Run(use, func(t *testing.T) {
			g := newGoldenFile(t)
			g.wantAccepted(first, "does not exist")
			g.wantRefused(goldenUses[goldenSum]()[use], `RenameField(1, "Amount", "Sum")`)
			g.wantRefused(goldenUses[goldenText]()[use], "Upcast(1,")
			g.wantAccepted(goldenUses[goldenNote]()[use], ".Note string (version 1")
			if use == "view" { // a consumer may read fewer fields
				g.wantAccepted(first, `- projection paid: "paid".Note string`)
			} else {
				g.wantRefused(first, `DropField(1, "Note")`)
			}
			g.wantAccepted(goldenUses[goldenSum](rename, drop)[use], ".Sum int64 (version 2")
			g.wantRefused(goldenUses[goldenSum](drop)[use], `"Amount" would be lost`)
			g.wantRefused(goldenUses[goldenNote]()[use], "version 2")
		})
	}
}

func TestGoldenFileAsksWhatOldCodeDoesWithoutAField(t *testing.T) {
	type untagged struct{ Amount, Fee int64 }
	type waits struct {
		Amount int64
		Fee    int64 `oldcode:"wait"`
	}
	for _, use := range []string{"aggregate", "command"} {
		g := newGoldenFile(t)
		g.wantAccepted(goldenUses[goldenAmount]()[use], "does not exist")
		g.wantRefused(goldenUses[untagged]()[use], `field "Fee" of e2e_test.untagged is new`)
		g.wantAccepted(goldenUses[waits]()[use], "old code waits for")
		g.wantRefused(goldenUses[untagged]()[use], "no longer says")
	}
}

func TestGoldenFileRemembersFormerNames(t *testing.T) {
	g := newGoldenFile(t)
	g.wantAccepted(goldenEvents[goldenAmount]("paid"), "does not exist")
	g.wantAccepted(goldenEvents[goldenAlias]("paid"), ".Sum int64")
	g.wantRefused(goldenEvents[goldenSum]("paid"), `"Amount" would be lost`)
	g.wantAccepted(goldenEvents[goldenAlias]("settled", eventstore.RenamedFrom("paid")), `"settled"`)
	g.wantRefused(goldenEvents[goldenAlias]("settled"), `RenamedFrom("paid")`)
}

// After a change of codec, a json tag preserves a field's name in new payloads, but not in those stored earlier.
func TestGoldenFileRemembersFormerCodecs(t *testing.T) {
	type before struct {
		Amount int64 `json:"amount"`
	}
	type renamed struct {
		Sum int64 `json:"amount"`
	}
	type pinned struct {
		Sum int64 `json:"amount" msgpack:"Amount"`
	}
	g, tags := newGoldenFile(t), eventstore.EncodedAs(eventstore.MsgpackJSONTags)
	g.wantAccepted(goldenEvents[before]("paid"), "does not exist")
	g.wantAccepted(goldenEvents[before]("paid", tags), ".amount int64")
	g.wantRefused(goldenEvents[renamed]("paid", tags), `msgpack:"Amount"`)
	livetest.Check(t, g.run(goldenEvents[pinned]("paid", tags), false))
	g.wantAccepted(goldenEvents[renamed]("paid", tags, eventstore.RenameField(1, "Amount", "Sum")), "version 2")
}

func TestGoldenFileReportsMissingRegistrations(t *testing.T) {
	g := newGoldenFile(t)
	apptest.WantError(t, g.run(goldenApp(func(*daybook.App) {}), true), "nothing to check")
	g.wantAccepted(goldenUses[goldenAmount]()["saga"], "does not exist")
	g.wantRefused(goldenApp(apptest.WithSagas()), `"saga state refund v1" is no longer registered`)
	g.wantRefused(goldenApp(func(app *daybook.App) { app.Project(nil) }), "argument 1 is nil")
}

func TestGoldenFileAfterEditing(t *testing.T) {
	g, check := newGoldenFile(t), goldenEvents[goldenTree]("tree")
	g.wantAccepted(check, "does not exist")
	original := g.content()
	save := func(text string) { livetest.Check(t, os.WriteFile(g.path, []byte(text), 0o644)) }

	save("\ufeff" + string(bytes.ReplaceAll(original, []byte("\n"), []byte(" \r\n"))))
	livetest.Check(t, g.run(check, false))
	livetest.Check(t, g.run(check, true))
	if !bytes.Equal(g.content(), original) {
		t.Errorf("an update without changes wrote\n%s\nwant\n%s", g.content(), original)
	}
	for text, want := range map[string]string{
		"":                   "line 1",
		"[\n<<<<<<< HEAD\n":  "line 2",
		"[\x00]\x00":         "not UTF-8",
		`[{"name": "tree"}]`: `entry 1 ("tree") needs`,
		`[{"shape": 3}]`:     "malformed",
	} {
		save(text)
		g.wantRefused(check, want)
	}
}
