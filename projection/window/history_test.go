package window

import (
	"context"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
)

const hourSeconds, daySeconds = 3600, 86400

// liveThen returns two live events, followed by events of the given ages in seconds.
func liveThen(ages ...int64) *tickLog {
	l := importedTicks(importedAt-1, importedAt)
	for _, age := range ages {
		l.tick("", importedAt-age, importedAt, 0)
	}
	return l
}

// lastAppended marks the last event as appended.
func (l *tickLog) lastAppended() *tickLog {
	l.appended = map[int]bool{len(l.events) - 1: true}
	return l
}

func valuesOf(rows []Row[string]) []Row[string] {
	rows = slices.Clone(rows)
	for i := range rows {
		rows[i].Status, rows[i].Firings = "", 0
	}
	return rows
}

func TestImportedHistoryMatchesRecount(t *testing.T) {
	var days, upToNow []int64
	for n := range int64(10) {
		days = append(days, (n+1)*daySeconds)
	}
	for age := int64(2 * hourSeconds); age >= 0; age -= 170 {
		upToNow = append(upToNow, age)
	}
	oldestFirst := slices.Clone(days)
	slices.Reverse(oldestFirst)
	shuffled, advanced, lagging := &tickLog{}, importedTicks().advance(importedAt, importedAt), liveThen()
	for _, n := range rand.New(rand.NewPCG(1, 1)).Perm(60) {
		at := importedAt - daySeconds - int64(n)*700
		shuffled.tick("ab"[:n%3], at, importedAt, 0)
		advanced.tick("", at, importedAt, 0)
		lagging.tick("", at, at, 0)
	}
	for name, log := range map[string]*tickLog{
		"newest first": liveThen(days...), "oldest first": liveThen(oldestFirst...), "up to now": liveThen(upToNow...),
		"shuffled": shuffled, "after Advance": advanced, "delivered after newer events": lagging,
	} {
		for _, w := range []Windows{Days(time.UTC), Weeks(time.UTC), Tumbling(10 * time.Second), Sliding(time.Hour, 20*time.Minute), Sessions(15 * time.Minute)} {
			t.Run(name+"/"+w.shape(), func(t *testing.T) {
				cfg := tickConfig(w)
				got := playTicks(t, cfg, log)
				wantSameForSeed(t, 1, nil, got.Late)
				wantSameForSeed(t, 1, valuesOf(recountTicks(t, cfg, log, 1000)), valuesOf(got.Rows))
				rebuild := newEngineDriver(t, cfg)
				rebuild.silent = true
				wantSameForSeed(t, 1, got.Rows, rebuild.play(t, log, func() bool { return false }).Rows)
			})
		}
	}
}

func TestOnlyHistoryChangesClosedWindows(t *testing.T) {
	manyKeys := liveThen()
	for n := range importKeys {
		manyKeys.tick(strings.Repeat("k", n), importedAt-daySeconds, importedAt, 0)
	}
	for name, c := range map[string]struct {
		historyAge time.Duration
		log        *tickLog
		late       int
	}{
		"late traffic":              {log: liveThen(600, hourSeconds+5), late: 2},
		"history":                   {log: liveThen(hourSeconds + 6)},
		"appended":                  {log: liveThen(daySeconds).lastAppended(), late: 1},
		"appended during an import": {log: liveThen(daySeconds, daySeconds).lastAppended(), late: 1},
		"appended with HistoryAge":  {historyAge: time.Hour, log: liveThen(daySeconds).lastAppended()},
		"seconds out of order":      {log: importedTicks(590, 595, 610, 599)},
		"during an import":          {log: liveThen(daySeconds).tick("", importedAt-600, importedAt+59, 0)},
		"after an import":           {log: liveThen(daySeconds).tick("", importedAt-600, importedAt+60, 0), late: 1},
		"another key":               {log: liveThen(daySeconds, daySeconds).tick("other", importedAt-600, importedAt, 0), late: 1},
		"an import of many keys":    {log: manyKeys.tick("other", importedAt-600, importedAt, 0)},
		"shorter HistoryAge":        {historyAge: 5 * time.Minute, log: liveThen(600)},
		"closed windows are final":  {historyAge: math.MaxInt64, log: liveThen(daySeconds), late: 1},
	} {
		cfg := tickConfig(Tumbling(time.Minute))
		cfg.HistoryAge = c.historyAge
		if got := playTicks(t, cfg, c.log).Late; len(got) != c.late {
			t.Errorf("%s: %d late events, want %d", name, len(got), c.late)
		}
	}
}

func TestHistoryCallsOnFireOnlyWithHistoryAge(t *testing.T) {
	for seed := range uint64(30) {
		r, log := rand.New(rand.NewPCG(seed, 3)), &tickLog{}
		for n := range int64(80) {
			now := importedAt + n*170
			log.tick("ab"[:r.IntN(3)], now-r.Int64N(2)*r.Int64N(3*hourSeconds), now, 0)
		}
		cfg := tickConfig([]Windows{Tumbling(time.Hour), Sliding(2*time.Hour, 20*time.Minute), Sessions(10 * time.Minute)}[seed%3])
		cfg.Lateness = time.Duration(seed%2) * 5 * time.Minute
		cfg.OnFire = func(context.Context, pgx.Tx, Row[string]) error { return nil }
		play := func(historyAge time.Duration) (engineResult, bool) {
			var logged strings.Builder
			cfg.HistoryAge = historyAge
			d := newEngineDriver(t, cfg)
			d.spec.warnings.logger = slog.New(slog.NewTextHandler(&logged, nil))
			result := d.play(t, log, func() bool { return r.IntN(5) == 0 })
			return result, strings.Contains(logged.String(), "without calling OnFire")
		}
		final, _ := play(math.MaxInt64)
		got, warned := play(0)
		wantSameForSeed(t, seed, final.Fired, got.Fired)
		if !warned || len(got.Late) >= len(final.Late) {
			t.Errorf("seed %d: warned %t, with %d of %d late events", seed, warned, len(got.Late), len(final.Late))
		}
		if explicit, warned := play(time.Hour); warned || len(explicit.Fired) <= len(final.Fired) {
			t.Errorf("seed %d with HistoryAge: warned %t, fired %d times", seed, warned, len(explicit.Fired))
		}
		for i := range log.events {
			log.events[i].Flags = eventstore.FlagMoved
		}
		if _, warned := play(time.Hour); !warned {
			t.Errorf("seed %d with HistoryAge: no warning of the moved history", seed)
		}
	}
}
