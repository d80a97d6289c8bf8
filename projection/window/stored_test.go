package window_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/govalues/decimal"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

func TestStoredKnownAnswers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, size := range []int{1, 4, 100} {
		t.Run(fmt.Sprint("batch size ", size), func(t *testing.T) {
			if size != 4 {
				testscale.Long(t)
			}
			checkKnownAnswers(t, size)
		})
	}
}

func checkKnownAnswers(t *testing.T, size int) {
	const tumbled, slid, split, recounted = "0=5 10=5 20=3 30=1", "0=5 5=5 10=5 15=3 20=3 25=3 30=1", "1=11 22=3 31=1", "0=6 10=5 20=3 30=1"
	w := newFixture(t)
	w.appendEach("a", clicksAt(knownTimes...)...)
	for _, c := range []struct {
		name                       string
		windows                    window.Windows
		lateness                   time.Duration
		rule                       window.LateRule
		rows, fired, late, recount string
	}{
		{"tumbling", window.Tumbling(10 * time.Second), 0, 0, "0=6/corrected 10=5 20=3 30=1", tumbled, "[]", recounted},
		{"frozen", window.Tumbling(10 * time.Second), 0, window.Freeze, tumbled, tumbled, "[8]", recounted},
		{"lateness", window.Tumbling(10 * time.Second), 10 * time.Second, 0, "0=6/corrected 10=5 20=3 30=1", "0=5 0=6/corrected 10=5 20=3 30=1", "[]", recounted},
		{"sliding", window.Sliding(10*time.Second, 5*time.Second), 0, window.Freeze, slid, slid, "[8]", "0=6 5=6 10=5 15=3 20=3 25=3 30=1"},
		{"sessions", window.Sessions(4 * time.Second), 0, 0, split, split, "[]", split},
	} {
		for _, cfg := range []window.Config[int]{publishing(c.name, nil), counting(c.name + "_silent")} {
			cfg.Windows, cfg.Lateness, cfg.Late = c.windows, c.lateness, c.rule
			v := window.New(cfg)
			livetest.Check(t, projector.Install(w.ctx, w.pool, v))
			token := w.flush(v)
			stop := w.start(projection.Config{BatchSize: size}, v)
			expect(t, cfg.Name+" rows", rowsOf(w, v, token), c.rows)
			stop()
			late := livetest.QueryColumn[int](t, w.pool, "SELECT extract(epoch FROM at)::int FROM readmodels."+cfg.Name+"_late")
			expect(t, cfg.Name+" late", fmt.Sprint(late), c.late)
			expect(t, cfg.Name+" recount", describeAll(t, v.Recount(w.ctx, w.store)), c.recount)
		}
		expect(t, c.name+" messages", w.messages(c.name), c.fired)
	}
}

func TestStoredStateIgnoresBatchBoundaries(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, random := newFixture(t), rand.New(rand.NewPCG(1, 2))
	for i := range int64(60) {
		at := func() click { return click{Key: string('a' + random.Int32N(3)), Second: 4*i + random.Int64N(50)} }
		w.append(fmt.Sprint(i%7), at(), at())
	}
	// The sliding windows split a large batch into several chunks.
	for kind, windows := range []window.Windows{window.Sessions(4 * time.Second), window.Sliding(200*time.Second, time.Second)} {
		var results []string
		for _, size := range []int{3, 500} {
			cfg := frozen(publishing(fmt.Sprintf("k%d_%d", kind, size), nil))
			cfg.Windows, cfg.Lateness, cfg.Segments = windows, 5*time.Second, 2
			v := window.New(cfg)
			livetest.Check(t, projector.Install(w.ctx, w.pool, v))
			livetest.Check(t, w.runner(projection.Config{BatchSize: size, Timeout: livetest.Timeout}, v).catchUp(w.ctx, w.flush(v)))
			rows, _, rowsErr := v.Find(w.ctx, w.pool, projection.Query{Limit: 10_000})
			late, _, lateErr := v.Late(w.ctx, w.pool, projection.Query{Limit: 10_000})
			livetest.Check(t, errors.Join(rowsErr, lateErr))
			expect(t, "has late events and corrections", len(late) > 0 && strings.Contains(w.messages(cfg.Name), "corrected"), true)
			results = append(results, fmt.Sprint(rows, late, slices.Sorted(strings.FieldsSeq(w.messages(cfg.Name)))))
		}
		expect(t, "rows, late events and messages", results[1], results[0])
	}
}

func TestTokensFlushAndAdvanceUnderTheRuntimeRole(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := window.New(publishing("clicks", nil))
	owner := newFixture(t)
	w := openFixture(t, livetest.RuntimeRole(t, owner.pool, "daybook"))
	livetest.Check(t, projector.Install(w.ctx, owner.pool, v))
	token := w.append("a", clicksAt(1, 2, 11)...)
	w.start(projection.Config{}, v)
	expect(t, "at the token", rowsOf(w, v, token), "0=2/open 10=1/open")
	token, err := v.Advance(w.ctx, w.store, time.Unix(15, 0))
	livetest.Check(t, err)
	expect(t, "advanced", rowsOf(w, v, token), "0=2 10=1/open")
	w.flush(v)
	w.flush(v)
	expect(t, "reopened", rowsOf(w, v, w.append("a", clicksAt(3, 12)...)), "0=3/corrected 10=2/open")
	expect(t, "flushed again", rowsOf(w, v, w.flush(v)), "0=3/corrected 10=2/corrected")
	expect(t, "messages", w.messages("clicks"), "0=2 10=1 10=2/corrected")
	_, err = v.Advance(w.ctx, w.store, time.Time{})
	if _, ok := errors.AsType[*eventstore.InvalidError](err); !ok {
		t.Errorf("Advance to the zero time: got %v, want an InvalidError", err)
	}
}

func TestMissingGrantStopsTheProjection(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := window.New(counting("clicks"))
	w := openFixture(t, livetest.RuntimeRole(t, newFixture(t, v).pool, "daybook")) // the role is created after Install
	err := w.runner(projection.Config{}, v).catchUp(w.ctx, w.append("a", click{Second: 1}))
	if _, ok := errors.AsType[*projection.StoppedError](err); !ok || !strings.Contains(err.Error(), "grant USAGE") {
		t.Fatalf("got %v, want a StoppedError with the remedy", err)
	}
}

func TestRangeFindAndLate(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := window.New(frozen(counting("clicks")))
	w := newFixture(t, v)
	w.append("a", clicksAt(knownTimes...)...)
	token := w.append("b", click{Key: "o'k", Second: 30}, click{Key: "\x00", Second: 30}, click{Second: -1})
	livetest.Check(t, w.runner(projection.Config{}, v).catchUp(w.ctx, token))

	between := func(key string, from, to time.Time) string {
		return describeAll(t, v.Range(w.ctx, w.pool, key, from, to))
	}
	expect(t, "on borders", between("", time.Unix(10, 0), time.Unix(30, 0)), "10=5 20=3/open")
	expect(t, "just after borders", between("", time.Unix(10, 1000), time.Unix(30, 1000)), "20=3/open 30=1/open")
	expect(t, "within the microsecond of borders", between("", time.Unix(10, 999), time.Unix(30, 999)), "10=5 20=3/open")
	expect(t, "another key", between("o'k", time.Unix(0, 0), time.Time{}), "o'k30=1/open")
	for row := range v.Range(w.ctx, w.pool, "", time.Time{}, time.Time{}) {
		expect(t, "first row", row, window.Row[int]{Start: time.Unix(0, 0).UTC(), End: time.Unix(10, 0).UTC(), Status: window.Final, Firings: 1, Value: 5})
		break
	}

	q := projection.Query{Where: map[string]any{"window_status": window.Open}, OrderBy: []string{"value"}, Limit: 1}
	for _, want := range []string{"30=1/open", "o'k30=1/open", "20=3/open"} {
		rows, next, err := v.Find(w.ctx, w.pool, q)
		if q.After = next; err != nil || len(rows) != 1 {
			t.Fatalf("got %v, %v, want one row", rows, err)
		}
		expect(t, "page", describe(rows[0]), want)
	}
	expect(t, "last cursor", q.After, "")
	open, err := v.Count(w.ctx, w.pool, q, projection.AtLeast(token))
	livetest.Check(t, err)
	expect(t, "open windows", open, 3)
	var clicks int
	livetest.Check(t, v.Sum(w.ctx, w.pool, q, "value", &clicks))
	expect(t, "clicks in open windows", clicks, 5)
	q.Search = "o"
	_, _, findErr := v.Find(w.ctx, w.pool, q)
	_, countErr := v.Count(w.ctx, w.pool, q)
	for _, err := range []error{findErr, countErr, v.Sum(w.ctx, w.pool, q, "value", &clicks)} {
		expect(t, "Search is refused", errors.Is(err, eventstore.ErrInvalid), true)
	}

	late, _, err := v.Late(w.ctx, w.pool, projection.Query{})
	livetest.Check(t, err)
	var got []string
	for _, e := range late {
		got = append(got, fmt.Sprint(e.Reason, " ", e.At.IsZero(), e.Watermark.Unix(), e.Missed))
	}
	expect(t, "late events", strings.Join(got, ", "), "late false 17 1, invalid key false 26 0, invalid time true 26 0")
}

func TestStoredWatermarkWaitsForTheSlowestSegment(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	cfg := counting("clicks")
	cfg.Segments, cfg.Idle = 2, 24*time.Hour
	v := window.New(cfg)
	w := newFixture(t, v)
	var streams [2]string // by segment
	for _, stream := range strings.Split("abcdefgh", "") {
		streams[w.append(stream, click{Second: 1}).Marks()[0].Partition%2] = stream
	}
	w.start(projection.Config{}, v)
	expect(t, "one segment ahead", rowsOf(w, v, w.append(streams[0], clicksAt(40, 41)...)), "0=8/open 40=2/open")
	expect(t, "both ahead", rowsOf(w, v, w.append(streams[1], clicksAt(2, 15)...)), "0=9 10=1/open 40=2/open")
}

func TestStoredValueTypes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type summary struct {
		N    int `db:"order"`
		Seen []int64
		Age  int
		Last time.Time
	}
	for _, size := range []int{1, 100} {
		sums := window.New(folding("sums", func(sum decimal.Decimal, _ click) (decimal.Decimal, error) { return sum.Add(decimal.MustParse("0.10")) }))
		structs := window.New(folding("structs", func(s summary, c click) (summary, error) {
			return summary{s.N + 1, append(s.Seen, c.Second), s.Last.Nanosecond(), time.Unix(c.Second, 1001)}, nil
		}))
		cfg := folding("tags", func(tags map[string]int, c click) (map[string]int, error) {
			if tags == nil {
				return c.Tags, nil // both windows of the first event receive this map
			}
			tags["x"] += c.Tags["x"]
			return tags, nil
		})
		cfg.Windows = window.Sliding(10*time.Second, 5*time.Second)
		tags := window.New(cfg)
		w := newFixture(t, sums, structs, tags)
		one := map[string]int{"x": 1}
		token := w.appendEach("a", click{"", 6, one}, click{"", 7, one}, click{"", 3, one})
		w.start(projection.Config{BatchSize: size}, sums, structs, tags)
		expect(t, "decimal", rowsOf(w, sums, token), "0=0.30/open")
		expect(t, "struct", rowsOf(w, structs, token), "0={3 [6 7 3] 1000 1970-01-01 00:00:03.000001 +0000 UTC}/open")
		expect(t, "map", rowsOf(w, tags, token), "0=map[x:3]/open 5=map[x:2]/open")
		expect(t, "SQL", livetest.QueryValue[string](t, w.pool, `SELECT (value * "order")::text FROM readmodels.sums, readmodels.structs`), "0.90")
	}
}

func viewOf[S any](name string) *window.View[S] {
	return window.New(folding(name, func(s S, _ click) (S, error) { return s, nil }))
}

func TestChangedDefinitionIsRefused(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t, viewOf[int]("clicks"), viewOf[[]struct{ A int }]("lists"))
	size, kind, segments, timing := counting("clicks"), counting("clicks"), counting("clicks"), publishing("clicks", nil)
	size.Windows, kind.Windows, segments.Segments, timing.Lateness = window.Tumbling(time.Hour), window.Sessions(10*time.Second), 2, time.Hour
	for i, v := range []projection.Definition{window.New(size), window.New(kind), window.New(segments), window.New(frozen(counting("clicks"))), viewOf[string]("clicks"), viewOf[[]struct{ B int }]("lists")} {
		for _, err := range []error{projector.Install(w.ctx, w.pool, v), w.runner(projection.Config{}, v).Run(w.ctx)} {
			if _, ok := errors.AsType[*projection.ShapeError](err); !ok {
				t.Errorf("change %d: got %v, want a ShapeError", i, err)
			}
		}
	}
	livetest.Check(t, projector.Install(w.ctx, w.pool, window.New(timing)))
	_, _, err := viewOf[int]("absent").Find(w.ctx, w.pool, projection.Query{})
	if _, ok := errors.AsType[*projection.NotInstalledError](err); !ok {
		t.Errorf("got %v, want a NotInstalledError", err)
	}
}

func TestInvalidViewFailsEveryMethod(t *testing.T) {
	failsWith(t, viewOf[struct{ Key string }]("clicks"), `"key" is reserved`)
	failsWith(t, viewOf[*int]("clicks"), "pointer")
	failsWith(t, viewOf[int]("Clicks"), "field Name")
	failsWith(t, window.New(window.Config[int]{}), "Windows")
}

func failsWith[S any](t *testing.T, v *window.View[S], want string) {
	t.Helper()
	ctx := t.Context()
	errs := [7]error{projector.Install(ctx, nil, v)}
	_, _, errs[1] = v.Find(ctx, nil, projection.Query{})
	_, _, errs[2] = v.Late(ctx, nil, projection.Query{})
	_, errs[3] = v.Flush(ctx, nil)
	_, errs[4] = v.Advance(ctx, nil, time.Now())
	for _, err := range v.Recount(ctx, nil) {
		errs[5] = err
	}
	for _, err := range v.Range(ctx, nil, "", time.Time{}, time.Time{}) {
		errs[6] = err
	}
	for i, err := range errs {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("call %d: got %v, want an error with %q", i, err, want)
		}
	}
}
