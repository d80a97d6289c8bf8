package commandhttp_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
)

var errInterrupted = errors.New("the handler was interrupted")

// serveSteps serves a handler that runs the steps in its path. A letter deposits one cent into that account, "named-a"
// does so under a name, and "!" interrupts the request. The handler goes on after the steps "refused" and "invalid".
func serveSteps(t testing.TB) *fixture {
	f := newUnservedFixture(t, nil)
	f.serveRoute(t, commandhttp.Routes{SQLReads: commandhttp.NoSQL}, func(_ http.ResponseWriter, r *http.Request) error {
		ctx := r.Context()
		for step := range strings.SplitSeq(r.URL.Path[1:], "/") {
			var err error
			switch id, named := strings.CutPrefix(step, "named-"); {
			case step == "!":
				return errInterrupted
			case step == "refused":
				_, _ = f.bus.Send(ctx, withdraw{ID: "a", Cents: 1})
			case step == "invalid":
				_, _ = f.bus.Send(ctx, withdraw{ID: "a"})
			case named:
				_, err = f.bus.Send(ctx, deposit{ID: id, Cents: 1}, bus.WithKey(commandhttp.KeyFor(ctx, id)))
			default:
				_, err = f.bus.Send(ctx, deposit{ID: id, Cents: 1})
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return f
}

func TestRetryOfSeveralCommands(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		first, retry string
		status       int
		replayed     bool
		a, b, c      int64
	}{
		"the same":                {"a/b/a", "a/b/a", 200, true, 2, 1, 0},
		"interrupted":             {"a/a/!", "a/a/a/b", 200, false, 3, 1, 0},
		"in another order":        {"a/b/c", "c/a/b", 200, true, 1, 1, 1},
		"reordered, then missing": {"a/b/!", "b/a/c", 200, false, 1, 1, 1},
		"missing, then reordered": {"a/b/!", "a/c/b", 422, false, 1, 1, 0},
		"another request":         {"a/b", "c", 422, false, 1, 1, 0},
		"after a refusal":         {"refused/a/!", "refused/a/b", 200, false, 1, 1, 0},
		"after an invalid one":    {"invalid/a/!", "invalid/a/b", 200, false, 1, 1, 0},
		"named":                   {"named-a/named-b/!", "named-c/named-b", 200, false, 1, 1, 1},
		"one name twice":          {"named-a/named-b/!", "named-a/named-b/named-a", 200, false, 2, 1, 0},
		"named among numbered":    {"a/named-b/a/!", "named-c/a/a/named-b", 200, false, 2, 1, 1},
	} {
		for _, key := range []string{withKey, withKey + strings.Repeat("k", 254)} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				f := serveSteps(t)
				f.send(t, "POST", "/"+c.first, "", key)
				retry := f.send(t, "POST", "/"+c.retry, "", key)
				retry.expect(t, c.status, nil)
				if replayed := retry.header.Get(commandhttp.ReplayedHeader) != ""; replayed != c.replayed {
					t.Errorf("replayed: got %t, want %t", replayed, c.replayed)
				}
				f.wantBalances(t, map[string]int64{"a": c.a, "b": c.b, "c": c.c})
			})
		}
	}
}

// Attempts are interrupted at random points, and run at the same time.
func TestAttemptsOfARequestRepeatAndLoseNoCommand(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		random := rand.New(rand.NewPCG(seed, 0))
		f := serveSteps(t)
		var steps []string
		want := map[string]int64{}
		for range 1 + random.IntN(8) {
			id := string(rune('a' + random.IntN(3)))
			steps = append(steps, id)
			want[id]++
		}
		var attempts sync.WaitGroup
		for range 4 {
			r := f.request(t, "POST", "/"+strings.Join(slices.Insert(slices.Clone(steps), random.IntN(len(steps)+1), "!"), "/"), "", withKey)
			attempts.Go(func() {
				if got, err := f.do(r); err != nil || got.status != 500 {
					t.Errorf("seed %d: got %+v, %v; want the interruption", seed, got, err)
				}
			})
		}
		last := f.send(t, "POST", "/"+strings.Join(steps, "/"), "", withKey)
		attempts.Wait()
		last.expect(t, 200, nil)
		f.wantCovered(t, last.header, "a", "b", "c")
		f.wantBalances(t, want)
	}
}

func TestConcurrentCommandsOfARequestTakeEffectOnce(t *testing.T) {
	t.Parallel()
	f := newUnservedFixture(t, nil)
	ids := strings.Split("abcdefgh", "")
	f.serveRoute(t, commandhttp.Routes{SQLReads: commandhttp.NoSQL}, func(w http.ResponseWriter, r *http.Request) error {
		errs := make([]error, len(ids))
		var all sync.WaitGroup
		for i, id := range ids {
			all.Go(func() { errs[i] = f.depositTo(id)(w, r) })
		}
		all.Wait()
		return errors.Join(errs...)
	})
	for range 5 {
		got := f.send(t, "POST", "/", "", withKey)
		got.expect(t, 200, nil)
		f.wantCovered(t, got.header, ids...)
	}
	for _, id := range ids {
		f.wantBalances(t, map[string]int64{id: 1})
	}
}

// If the next command took the key of one that has failed, a retry could not tell which of them is missing.
func TestNoOtherCommandFollowsAFault(t *testing.T) {
	t.Parallel()
	type flaky struct{}
	f := newUnservedFixture(t, nil)
	faults := 2
	bus.Handle(f.bus, bus.TypeOf[flaky]("test.flaky"), func(ctx context.Context, _ flaky) (bus.Reply, error) {
		if faults--; faults >= 0 {
			return bus.Reply{}, eventstore.ErrUnavailable
		}
		_, err := f.accounts.Handle(ctx, "a", deposit{Cents: 1}.Decide)
		return bus.Reply{}, err
	})
	f.serveRoute(t, commandhttp.Routes{SQLReads: commandhttp.NoSQL}, func(w http.ResponseWriter, r *http.Request) error {
		if _, err := f.bus.Send(r.Context(), flaky{}); err != nil && r.URL.Path == "/insists" {
			_, _ = f.bus.Send(r.Context(), flaky{})
		}
		return f.depositTo("b")(w, r)
	})
	f.send(t, "POST", "/", "", withKey).expect(t, 503, nil)
	f.wantBalances(t, map[string]int64{"a": 0, "b": 0})
	for range 2 {
		f.send(t, "POST", "/insists", "", withKey).expect(t, 200, nil)
		f.wantBalances(t, map[string]int64{"a": 1, "b": 1})
	}
}

func TestHandlerOfACommandDoesNotTakeTheRequestsKeys(t *testing.T) {
	t.Parallel()
	f := newUnservedFixture(t, nil)
	f.handle = func(ctx context.Context, _ scripted) (bus.Reply, error) {
		outer, _ := bus.CommandFrom(ctx)
		return f.bus.Send(ctx, deposit{ID: "inner", Cents: 1}, bus.WithKey(outer.Key+"/inner"))
	}
	f.serveRoute(t, commandhttp.Routes{SQLReads: commandhttp.NoSQL}, func(w http.ResponseWriter, r *http.Request) error {
		_, err := f.bus.Send(r.Context(), scripted{})
		return errors.Join(err, f.depositTo("a")(w, r))
	})
	for range 2 {
		got := f.send(t, "POST", "/", "", withKey)
		got.expect(t, 200, nil)
		f.wantCovered(t, got.header, "a", "inner")
	}
	f.wantBalances(t, map[string]int64{"a": 1, "inner": 1})
}
