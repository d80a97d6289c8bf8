package dispatch

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// reportEvery is how often the progress of running commands is stored.
const reportEvery = 50 * time.Millisecond

type progressReport struct {
	*entry
	fraction float64
	note     string
	changed  bool // the handler has reported new values
	age      time.Duration
}

// reportProgress stores the progress of the running commands that are claimed, or of the others, unless the time next is
// yet to come. Only the goroutine that commits their results may call it. It retries after a failure.
func (s *scheduler) reportProgress(ctx context.Context, claimed bool, next *time.Time) {
	if time.Now().Before(*next) {
		return
	}
	*next = time.Now().Add(reportEvery)
	var running []progressReport
	s.mu.Lock()
	for e := range s.running {
		if e.claimed() != claimed || e.decodeErr != nil {
			continue
		}
		r := progressReport{entry: e, age: time.Since(e.began)}
		if r.fraction, r.note, r.changed = e.progress.Take(); r.changed || !e.reportedRunning && r.age >= reportEvery {
			running = append(running, r)
		}
	}
	s.mu.Unlock()
	if len(running) == 0 {
		return
	}
	err := s.sendBatch(ctx, s.db, func(b *pgx.Batch) { b.Queue(s.sql.progress, progressArgs(running)...) })
	if err != nil {
		s.log.Debug("dispatcher: storing progress failed", "error", err.Error())
	}
	for _, r := range running {
		if err == nil {
			r.reportedRunning = true
			notifyWatchers(r.entry)
		} else if r.changed {
			r.progress.MarkChanged()
		}
	}
}

func progressArgs(running []progressReport) []any {
	var ids, notes []string
	var fractions []float32
	var ages []float64
	for _, r := range running {
		ids, notes = append(ids, r.command.ID.String()), append(notes, r.note)
		fractions, ages = append(fractions, float32(r.fraction)), append(ages, r.age.Seconds())
	}
	return []any{ids, fractions, notes, ages}
}
