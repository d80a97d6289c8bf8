package scheduler

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga/schedule"
)

// everySecondJob returns a job that inserts one row per slot, in the transaction of Finish.
func everySecondJob(pool *pgxpool.Pool) schedule.Job {
	return schedule.Job{Name: "secondly", Cron: "* * * * * *", Missed: schedule.All, Attempts: 20, RetryBase: time.Millisecond, RetryCap: time.Millisecond, Run: func(ctx context.Context, f schedule.Firing) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, `INSERT INTO effects (slot) VALUES ($1)`, f.Slot); err != nil {
				return err
			}
			return f.Finish(ctx, tx)
		})
	}}
}

func childConfig() Config {
	return Config{Lease: 300 * time.Millisecond, Poll: 20 * time.Millisecond}
}

// child runs a job in the process of the crash test.
func child(ctx context.Context, c livetest.Worker) error {
	cfg := childConfig()
	cfg.probe = livetest.SignalAt(c.At)
	r, err := NewRunner(c.Pool, cfg, everySecondJob(c.Pool))
	if err != nil {
		return err
	}
	return r.Run(ctx)
}

// A process is killed at each probe point. Afterwards, every slot has a firing and exactly one effect.
func TestSlotsTakeEffectOnceDespiteKills(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newFixture(t)
	w.exec(`CREATE TABLE effects (slot timestamptz)`)
	for _, place := range []string{probeDecided, probeBegun, probeRan, probeEnded} {
		p := livetest.Spawn(t, livetest.Child{DB: w.pool, At: place + ":2:kill"})
		p.WaitForLine("at " + place)
		p.Wait()
	}
	stop := w.start(w.runner(childConfig(), everySecondJob(w.pool)))
	w.eventually("all due firings are done", func() bool {
		return queryValue[bool](w, `SELECT count(*) > 8 AND bool_and(state = 'done') AND max(slot) > clock_timestamp() - interval '1.5 seconds' FROM daybook.schedule_firings`)
	})
	stop()
	w.exec(`DELETE FROM daybook.schedule_firings WHERE ended_at IS NULL`) // a firing may have started during shutdown
	if got := queryValue[bool](w, `SELECT count(*) = count(DISTINCT e.slot) AND count(*) = (SELECT count(*) FROM daybook.schedule_firings)
	  AND count(*) = 1 + extract(epoch FROM max(e.slot) - min(e.slot)) FROM effects e`); !got {
		t.Errorf("not every second has one effect:\n%s", queryValue[string](w, `SELECT string_agg(slot::text, ' ' ORDER BY slot) FROM effects`))
	}
}
