package window

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/projection"
)

var knownTicks = []int64{1, 3, 4, 7, 11, 12, 9, 16, 18, 14, 22, 8, 25, 27, 31}

func lateEight(missed int) []LateEvent {
	return []LateEvent{{Position: 12, Stream: "tick-1", Type: "tick", At: timeAt(8e6), Watermark: timeAt(17e6), Missed: missed, Reason: "late"}}
}

func TestEngineKnownAnswers(t *testing.T) {
	const s = time.Second
	const dropped, corrected = "[0,10)=5 [10,20)=5 [20,30)=3 [30,40)=1", "[0,10)=5 [0,10)=6:corrected [10,20)=5 [20,30)=3 [30,40)=1"
	log := importedTicks(knownTicks...).flush()
	for name, c := range map[string]struct {
		windows  Windows
		lateness time.Duration
		fired    string
		late     []LateEvent
	}{
		"tumbling":              {Tumbling(10 * s), 0, dropped, lateEight(1)},
		"lateness":              {Tumbling(10 * s), 10 * s, corrected, nil},
		"lateness at its limit": {Tumbling(10 * s), 7 * s, corrected, nil},
		"lateness exceeded":     {Tumbling(10 * s), 7*s - time.Microsecond, dropped, lateEight(1)},
		"unlimited lateness":    {Tumbling(10 * s), math.MaxInt64, corrected, nil},
		"sliding":               {Sliding(10*s, 5*s), 0, "[0,10)=5 [5,15)=5 [10,20)=5 [15,25)=3 [20,30)=3 [25,35)=3 [30,40)=1", lateEight(2)},
		"sessions":              {Sessions(4 * s), 0, "[1,22)=11 [22,31)=3 [31,35)=1", nil},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := tickConfig(c.windows)
			cfg.Lateness = c.lateness
			got := playTicks(t, cfg, log)
			wantTickCounts(t, got.Fired, c.fired)
			if !slices.Equal(got.Late, c.late) {
				t.Errorf("late events: %v, want %v", got.Late, c.late)
			}
		})
	}
	wantTickCounts(t, recountTicks(t, tickConfig(Tumbling(10*s)), log, 100), "[0,10)=6 [10,20)=5 [20,30)=3 [30,40)=1")
	wantTickCounts(t, recountTicks(t, tickConfig(Sessions(4*s)), log, 100), "[1,22)=11 [22,31)=3 [31,35)=1")
}

func TestOneWrongDateMakesNothingLate(t *testing.T) {
	for _, wrong := range []int64{86400, importedAt, importedAt + 86400, maxUnix - 1} {
		for i := range len(knownTicks) + 1 {
			got := playTicks(t, tickConfig(Tumbling(10*time.Second)), importedTicks(slices.Insert(slices.Clone(knownTicks), i, wrong)...))
			wantTickCounts(t, got.Fired, "[0,10)=5 [10,20)=5")
			if got.Watermark != 26 || len(got.Late) != 1 || len(got.Rows) != 5 {
				t.Errorf("%d at index %d: got %+v, want watermark 26, 1 late event and 5 rows", wrong, i, got)
			}
		}
	}
}

func TestSparseStreamsFire(t *testing.T) {
	const week = 7 * 86400
	cfg, live, imported := tickConfig(Tumbling(time.Hour)), &tickLog{}, &tickLog{}
	for n := range 6 {
		at := int64(n+1) * week
		if got := playTicks(t, cfg, live.tick("", at, at+2, 0)); len(got.Fired) != n || got.Late != nil {
			t.Errorf("live event %d must fire all earlier windows: %+v", n, got)
		}
		if got := playTicks(t, cfg, imported.tick("", at, importedAt, 0)); len(got.Fired) != max(0, n-1) || got.Late != nil {
			t.Errorf("imported event %d must confirm its predecessor: %+v", n, got)
		}
	}
}

func TestWatermarkRules(t *testing.T) {
	const now = importedAt
	twoSegments := func() *tickLog { return importedTicks(100).tick("", 20, now, 1) }
	split := importedTicks(20, 21, 90000, 90000)
	split.events[3].Position = split.events[2].Position
	for name, c := range map[string]struct {
		segments int
		maxJump  time.Duration
		log      *tickLog
		want     int64
	}{
		"many future dates":       {log: importedTicks(now-20, now-10, now+61, now+62, now+63), want: now - 15},
		"clock skew":              {log: importedTicks(now-20, now+60), want: now - 5},
		"separate wrong dates":    {log: importedTicks(20, 21, 90000, 22, 90001), want: 17},
		"wrong date in a split":   {log: split, want: 16},
		"confirmed jump":          {log: importedTicks(20, 21, 90001, 90000), want: 89996},
		"at MaxJump":              {maxJump: time.Minute, log: importedTicks(20, 21, 81), want: 76},
		"above MaxJump":           {maxJump: time.Minute, log: importedTicks(20, 21, 82), want: 16},
		"advance":                 {log: importedTicks(20).advance(90000, now), want: 89995},
		"advance backwards":       {log: importedTicks(20, 21).advance(time.Time{}.Unix(), now), want: 16},
		"advance into the future": {log: importedTicks().advance(1<<60, now), want: now - 5},
		"advance of other view":   {log: importedTicks(20, 21).write(controlWrite("other", false, time.Unix(99, 0)), now, 0), want: 16},
		"slowest segment":         {segments: 2, log: twoSegments().tick("", 110, now+59, 2), want: 15},
		"idle segment":            {segments: 2, log: twoSegments().tick("", 110, now+60, 0), want: 105},
		"returning segment":       {segments: 2, log: twoSegments().tick("", 110, now+60, 0).tick("", 21, now+61, 1), want: 105},
		"wrong date in a segment": {segments: 2, log: twoSegments().tick("", 90000, now, 1).tick("", 21, now, 1), want: 16},
	} {
		cfg := tickConfig(Tumbling(10 * time.Second))
		cfg.Segments, cfg.MaxJump = c.segments, c.maxJump
		if got := playTicks(t, cfg, c.log).Watermark; got != c.want {
			t.Errorf("%s: watermark %d, want %d", name, got, c.want)
		}
	}
}

func TestEngineListsInvalidEvents(t *testing.T) {
	log := importedTicks(1, -1, time.Time{}.Unix(), maxUnix, 1<<60)
	for _, key := range []string{"a\x00", "\xff", strings.Repeat("k", maxKeyBytes+1)} {
		log.tick(key, 100, importedAt, 0)
	}
	cfg := tickConfig(Tumbling(10 * time.Second))
	got := playTicks(t, cfg, log)
	wantTickCounts(t, got.Rows, "[0,10)=1:open")
	wantTickCounts(t, recountTicks(t, cfg, log, 10), "[0,10)=1")
	if len(got.Late) != 7 {
		t.Fatalf("late events: %v, want 7", got.Late)
	}
	for i, e := range got.Late {
		if badTime := i < 4; e.Key != "" || e.At.IsZero() != badTime || (e.Reason == "invalid time") != badTime || e.Reason == "late" {
			t.Errorf("late event %d: %+v", i, e)
		}
	}
}

func TestEngineErrorsNameTheEvent(t *testing.T) {
	keep := func(s string, _ projection.Event[tick]) (string, error) { return s, nil }
	for name, change := range map[string]func(*Config[string]){
		"merge error": func(c *Config[string]) {
			c.Merge = func(_, _ string) (string, error) { return "", errors.New("broken") }
		},
		"merge panic": func(c *Config[string]) { c.Merge = func(_, _ string) (string, error) { panic("broken") } },
		"fold error": func(c *Config[string]) {
			c.Folds[0] = On(locateTick, func(s string, e projection.Event[tick]) (string, error) {
				return s, map[int64]error{4: errors.New("broken")}[e.Payload.At]
			})
		},
		"key panic": func(c *Config[string]) {
			c.Folds[0] = On(func(e projection.Event[tick]) (string, time.Time) {
				if e.Payload.At == 4 {
					panic("broken")
				}
				return locateTick(e)
			}, keep)
		},
	} {
		cfg, log := tickConfig(Sessions(4*time.Second)), importedTicks(1, 7, 4, 9)
		change(&cfg)
		s := newEngineDriver(t, cfg).spec
		items, err := s.decode(nil, log.events)
		if err == nil {
			_, err = s.run(&clock{}, nil, items, nil)
		}
		if e, ok := errors.AsType[*consumer.EventError](err); !ok || e.Index != 2 || !strings.Contains(e.Error(), "broken") {
			t.Errorf("%s: got %#v, want an EventError for index 2", name, err)
		}
		if err := firstRecountError(t.Context(), s, log); err == nil || !strings.Contains(err.Error(), "position 3") {
			t.Errorf("%s: recount: got %v, want an error at position 3", name, err)
		}
	}
}

func firstRecountError(ctx context.Context, s *spec[string], log eventstore.AllReader) error {
	for _, err := range s.recount(ctx, log, 10) {
		return err
	}
	return nil
}

func TestRecountPassesReadTheSameEvents(t *testing.T) {
	s, log := newEngineDriver(t, tickConfig(Tumbling(10*time.Second))).spec, importedTicks(1, 11, 21)
	var rows []Row[string]
	for r, err := range s.recount(t.Context(), log, 1) {
		livetest.Check(t, err)
		rows = append(rows, r)
		log.tick("", 22, importedAt, 0)
	}
	wantTickCounts(t, rows, "[0,10)=1 [10,20)=1 [20,30)=1")

	ctx, cancel := context.WithCancel(t.Context())
	livetest.Check(t, firstRecountError(ctx, s, log))
	cancel()
	if err := firstRecountError(ctx, s, log); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled recount: got %v, want context.Canceled", err)
	}
}

func TestCompileRejectsInvalidConfig(t *testing.T) {
	fold := tickConfig(Windows{}).Folds[0]
	for want, cfg := range map[string]Config[string]{
		"Windows: is not set":     {},
		"Events: is nil":          {},
		"Folds: is empty":         {},
		"size 0s":                 {Windows: Tumbling(0)},
		"size 10ns":               {Windows: Tumbling(10)},
		"size 876601h":            {Windows: Tumbling(maxSize + time.Hour)},
		"step 0s":                 {Windows: Sliding(time.Hour, 0)},
		"exceeds size":            {Windows: Sliding(time.Second, time.Hour)},
		"in 1001 windows":         {Windows: Sliding(2001*time.Second, 2*time.Second)},
		"gap -1s":                 {Windows: Sessions(-time.Second)},
		"Merge: is nil":           {Windows: Sessions(time.Second)},
		"zone is nil":             {Windows: Days(nil)},
		"time.Local":              {Windows: Months(time.Local)},
		"MaxDelay: -1ns":          {MaxDelay: -1},
		"Lateness: -1ns":          {Lateness: -1},
		"Late: 3":                 {Late: 3},
		"MaxJump: -1ns":           {MaxJump: -1},
		"Idle: -1ns":              {Idle: -1},
		"Segments: 1025":          {Segments: 1025},
		"at most 43 bytes":        {Name: strings.Repeat("n", 44)},
		"element 1 is incomplete": {Folds: []Fold[string]{fold, On[string](locateTick, nil)}},
		"has two folds":           {Folds: []Fold[string]{fold, fold}},
		"is not in Events":        {Folds: []Fold[string]{fold}, Events: eventstore.NewCatalog(eventstore.TypeOf[segment]("other"))},
	} {
		if _, err := compile(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q", err, want)
		}
	}
	if _, err := compile(Config[*int]{}); err == nil || !strings.Contains(err.Error(), "pointer: use int") {
		t.Errorf("pointer value: got %v, want an error with the remedy", err)
	}
	_, err := compile(tickConfig(Sliding(1000*time.Second, time.Second)))
	livetest.Check(t, err)
}
