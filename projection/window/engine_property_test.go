package window

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// naiveModel applies the documented rules directly, in seconds. It checks every row after every event.
type naiveModel struct {
	engineResult
	size, step, delay, lateness int64 // step 0 selects sessions
}

func randomNaiveModel(r *rand.Rand) (naiveModel, Config[string]) {
	m := naiveModel{size: 1 + r.Int64N(9), delay: r.Int64N(8), lateness: r.Int64N(2) * r.Int64N(15)}
	cfg := tickConfig(Sessions(time.Duration(m.size) * time.Second))
	if r.IntN(2) == 0 {
		m.step = 1 + r.Int64N(m.size)
		cfg.Windows = Sliding(time.Duration(m.size)*time.Second, time.Duration(m.step)*time.Second)
	}
	cfg.MaxDelay, cfg.Lateness = time.Duration(m.delay)*time.Second, time.Duration(m.lateness)*time.Second
	return m, cfg
}

func (m *naiveModel) event(position int, key string, at int64) {
	missed := 0
	for start := max(0, at-m.size+1); start <= at; start++ {
		if (m.step == 0 && start == at || m.step > 0 && start%m.step == 0) && !m.count(key, start, at) {
			missed++
		}
	}
	if missed > 0 {
		m.Late = append(m.Late, LateEvent{
			Position: int64(position), Stream: "tick-1", Type: "tick", Key: key,
			At: time.Unix(at, 0).UTC(), Watermark: time.Unix(m.Watermark, 0).UTC(), Missed: missed, Reason: "late",
		})
	}
	m.Watermark = max(m.Watermark, at-m.delay)
	m.fire(false)
}

func (m *naiveModel) accepts(end int64) bool {
	return m.Watermark < end || m.lateness > 0 && m.Watermark <= end+m.lateness
}

func (m *naiveModel) count(key string, start, at int64) bool {
	end, row := start+m.size, Row[string]{Key: key, Status: Open}
	var others []Row[string]
	for _, r := range m.Rows {
		switch joins := r.Start.Unix() == start || m.step == 0 && r.Start.Unix() < end && start < r.End.Unix(); {
		case r.Key != key || !joins:
			others = append(others, r)
		case !m.accepts(r.End.Unix()):
			return false
		default:
			start, end = min(start, r.Start.Unix()), max(end, r.End.Unix())
			row.Value, row.Firings = row.Value+r.Value, max(row.Firings, r.Firings)
		}
	}
	if !m.accepts(end) {
		return false
	}
	row.Start, row.End, row.Value = time.Unix(start, 0).UTC(), time.Unix(end, 0).UTC(), fmt.Sprint(row.Value, at, " ")
	m.Rows = append(others, row)
	slices.SortFunc(m.Rows, byKeyAndStart)
	return true
}

func (m *naiveModel) fire(all bool) {
	for i := range m.Rows {
		if r := &m.Rows[i]; r.Status == Open && (all || r.End.Unix() <= m.Watermark) {
			r.Status = []Status{Final, Corrected}[min(r.Firings, 1)]
			r.Firings++
			m.Fired = append(m.Fired, *r)
		}
	}
	slices.SortStableFunc(m.Fired, byKeyAndStart)
}

func wantSameForSeed[T any](t *testing.T, seed uint64, want, got T) {
	t.Helper()
	if !reflect.DeepEqual(want, got) {
		t.Fatalf("seed %d (-want +got):\n%s", seed, cmp.Diff(want, got))
	}
}

func TestEngineAndRecountMatchANaiveModel(t *testing.T) {
	for seed := range uint64(120) {
		r, log := rand.New(rand.NewPCG(seed, 1)), &tickLog{}
		live, cfg := randomNaiveModel(r)
		exact := naiveModel{size: live.size, step: live.step, delay: 1 << 40}
		for n := range int64(40) {
			key, at := "ab"[:r.IntN(3)], n+r.Int64N(20)
			log.tick(key, at, importedAt, 0)
			live.event(len(log.events), key, at)
			exact.event(len(log.events), key, at)
			if r.IntN(25) == 0 {
				log.flush()
				live.fire(true)
			}
		}
		exact.fire(true)
		wantSameForSeed(t, seed, live.engineResult, newEngineDriver(t, cfg).play(t, log, func() bool { return r.IntN(5) == 0 }))
		wantSameForSeed(t, seed, exact.Rows, recountTicks(t, cfg, log, 1+r.IntN(30)))
	}
}

func TestEngineIgnoresBatchBoundaries(t *testing.T) {
	testscale.Long(t)
	for seed := range uint64(60) {
		r, log := rand.New(rand.NewPCG(seed, 2)), &tickLog{}
		_, cfg := randomNaiveModel(r)
		cfg.Segments, cfg.Idle, cfg.MaxJump = r.IntN(4), 4*time.Second, 8*time.Second
		for n := range int64(50) {
			switch recorded := 1000 + n; r.IntN(20) {
			case 0:
				log.flush()
			case 1:
				log.advance(n, recorded)
			case 2:
				log.tick("", r.Int64N(2000)-200, recorded, r.IntN(8))
			default:
				log.tick("a"[:r.IntN(2)], n+r.Int64N(20), recorded, r.IntN(8))
			}
		}
		want := playTicks(t, cfg, log)
		for _, length := range []int{3, 1000} {
			endsBatch := func() bool { return r.IntN(length) == 0 }
			wantSameForSeed(t, seed, want, newEngineDriver(t, cfg).play(t, log, endsBatch))
			rebuild := newEngineDriver(t, cfg)
			rebuild.silent = true
			wantSameForSeed(t, seed, want.Rows, rebuild.play(t, log, endsBatch).Rows)
		}
	}
}
