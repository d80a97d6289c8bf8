package window

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const daySeconds = 86400

func valuesOf(rows []Row[string]) []Row[string] {
	rows = slices.Clone(rows)
	for i := range rows {
		rows[i].Status, rows[i].Firings = "", 0
	}
	return rows
}

func TestLateEventsGiveTheValuesOfARecount(t *testing.T) {
	all := []Windows{Days(time.UTC), Weeks(time.UTC), Tumbling(10 * time.Second), Sliding(time.Hour, 20*time.Minute), Sessions(15 * time.Minute)}
	for seed := range uint64(60) {
		r, log := rand.New(rand.NewPCG(seed, 3)), &tickLog{}
		for n := range int64(80) {
			now := importedAt + n*170
			age := r.Int64N([]int64{1, 10, 3 * 3600, 10 * daySeconds}[r.IntN(4)])
			if log.tick("ab"[:r.IntN(3)], now-age, now, 0); r.IntN(30) == 0 {
				log.advance(now, now)
			}
		}
		cfg := tickConfig(all[int(seed)%len(all)])
		cfg.Lateness = time.Duration(seed%2) * 5 * time.Minute
		frozen := playTicks(t, cfg, log)
		cfg.Late = 0
		got := newEngineDriver(t, cfg).play(t, log, func() bool { return r.IntN(5) == 0 })
		wantSameForSeed(t, seed, nil, got.Late)
		wantSameForSeed(t, seed, valuesOf(recountTicks(t, cfg, log, 1000)), valuesOf(got.Rows))
		wantSameForSeed(t, seed, playTicks(t, cfg, log), got)
		rebuild := newEngineDriver(t, cfg)
		rebuild.silent = true
		wantSameForSeed(t, seed, got.Rows, rebuild.play(t, log, func() bool { return false }).Rows)
		if len(frozen.Late) == 0 {
			t.Errorf("seed %d has no late event", seed)
		}
		if cfg.Windows.kind != kindSessions {
			wantSameForSeed(t, seed, frozen.Fired, got.Fired)
		}
	}
}

func TestLatenessLimitsOnlyTheFirings(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		windows     Windows
		lateness    time.Duration
		ticks       []int64
		rows, fired string
	}{
		"two seconds out of order": {Tumbling(10 * s), 0, []int64{1, 11, 9}, "[0,10)=2:corrected [10,20)=1:open", "[0,10)=1"},
		"within Lateness":          {Tumbling(10 * s), s, []int64{1, 11, 9}, "[0,10)=2:corrected [10,20)=1:open", "[0,10)=1 [0,10)=2:corrected"},
		"the first of its window":  {Tumbling(10 * s), 0, []int64{11, 12, 9}, "[0,10)=1 [10,20)=2:open", ""},
		"a closed session":         {Sessions(4 * s), 0, []int64{1, 20, 3}, "[1,7)=2:corrected [20,24)=1:open", "[1,5)=1"},
		"joining an open session":  {Sessions(4 * s), 0, []int64{1, 7, 4, 20}, "[1,11)=3:corrected [20,24)=1:open", "[1,5)=1 [1,11)=3:corrected"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := tickConfig(c.windows)
			cfg.MaxDelay, cfg.Lateness, cfg.Late = 0, c.lateness, 0
			got := playTicks(t, cfg, importedTicks(c.ticks...))
			wantTickCounts(t, got.Rows, c.rows)
			wantTickCounts(t, got.Fired, c.fired)
		})
	}
}
