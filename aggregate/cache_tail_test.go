package aggregate_test

import (
	"errors"
	"fmt"
	"reflect"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/snapshot"
)

func TestLargeCachedStateIsCopiedRarelyAndStaysExact(t *testing.T) {
	t.Parallel()
	type (
		filed struct {
			Name  string
			Pages []int
		}
		files struct{ ByName map[string][]int }
	)
	var folds atomic.Int64
	filedType := eventstore.TypeOf[filed]("files.filed")
	typ := aggregate.Define("files", func(s files, e filed) files {
		folds.Add(1)
		if s.ByName == nil {
			s.ByName = map[string][]int{}
		}
		s.ByName[e.Name] = e.Pages // the state shares memory with the event
		return s
	}, eventstore.NewCatalog(filedType), aggregate.Unaffected(filedType, filedType))
	store, w := memory.New(memory.Config{}), &spyObserver{}
	withSnapshots := aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(7))
	cached := aggregate.NewRepository(store, typ, aggregate.WithCache(8<<20), withSnapshots, aggregate.WithObserver(w))
	other := aggregate.NewRepository(store, typ, aggregate.WithoutLanes())
	file := func(name string, pages int) func(files) ([]filed, error) {
		return func(s files) ([]filed, error) {
			for _, pages := range s.ByName {
				pages[0] = -1 // a decision must not do this
			}
			return []filed{{name, make([]int, pages)}}, nil
		}
	}
	must[aggregate.Result[files]](t)(other.Handle(t.Context(), "a", file("large", 10_000)))
	refolded := map[int64]bool{}
	for i := range 30 {
		result := must[aggregate.Result[files]](t)(cached.Handle(t.Context(), "a", func(s files) ([]filed, error) {
			if i%11 == 10 { // forces a merge
				must[aggregate.Result[files]](t)(other.Handle(t.Context(), "a", file(fmt.Sprint("other", i), 1)))
			}
			return file(fmt.Sprint(i), 1)(s)
		}))
		if (result.Merged == 1) != (i%11 == 10) {
			t.Errorf("command %d was merged %d times", i, result.Merged)
		}
		livetest.Check(t, cached.Snapshots().Drain(t.Context()))
		folds.Store(0)
		got := must[aggregate.Loaded[files]](t)(cached.Load(t.Context(), "a"))
		l := w.load(t)
		refolded[folds.Load()-int64(l.Events)] = true
		want := must[aggregate.Loaded[files]](t)(other.Load(t.Context(), "a"))
		fromSnapshot := must[aggregate.Loaded[files]](t)(aggregate.NewRepository(store, typ, withSnapshots).Load(t.Context(), "a"))
		if !l.Cached || !reflect.DeepEqual(got, want) || !reflect.DeepEqual(fromSnapshot, want) {
			t.Fatalf("after command %d: the cached state or the snapshot differs from the events; load %+v", i, l)
		}
	}
	if len(refolded) != 5 || !refolded[0] || !refolded[4] {
		t.Errorf("loads folded %v events again, want each number from 0 to 4", refolded)
	}
}

// A load does not read headers, but still tells an event of a newer release from an unknown one.
func TestLoadFromPostgresRecognizesARenamedType(t *testing.T) {
	t.Parallel()
	store := livetest.Store(t, pgtest.New(t), pgstore.Config{})
	for name, test := range map[string]struct {
		options []eventstore.TypeOption
		newer   bool
	}{"renamed": {[]eventstore.TypeOption{eventstore.RenamedFrom("pile.piled")}, true}, "unknown": {}} {
		newer := aggregate.Define("pile", func(p pile, _ piled) pile { return p }, eventstore.NewCatalog(eventstore.TypeOf[piled]("pile.raised", test.options...)))
		growPile(t, aggregate.NewRepository(store, newer), name, 1)
		_, err := aggregate.NewRepository(store, pileType).Load(t.Context(), name)
		_, unknown := errors.AsType[*eventstore.UnknownTypeError](err)
		if errors.Is(err, eventstore.ErrNewerVersion) != test.newer || unknown == test.newer {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
