package overview

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/bulk"
)

const (
	// olderSample instances are read at each of 20 times before the latest [MaxEnded], so that a long streak does not
	// become the usual state.
	olderSample = 50
	// maxUnfinished bounds the unfinished instances whose steps are read.
	maxUnfinished = 200
	// maxPeers bounds each scan for the instances that began beside those of a streak.
	maxPeers = 5000
	// maxSuspects bounds the cohorts of a saga whose unfinished instances are read.
	maxSuspects = 3
	// codeSample is the number of instances in which the most frequent code is sought.
	codeSample = 15
)

// readStreaks costs one statement for each saga that has compensated an instance within [EndedWindow]. Only a streak
// takes more.
func (r *reader) readStreaks(ctx context.Context) (err error) {
	for i, s := range r.Sagas {
		if s.Ended.Completed == s.Ended.Total() {
			continue
		}
		r.Sagas[i].streak, err = r.readStreak(ctx, s.Saga)
		if err != nil {
			return err
		}
	}
	return nil
}

// readStreak returns nil unless the saga has stopped completing, as a whole or for one tenant.
func (r *reader) readStreak(ctx context.Context, saga string) (*streak, error) {
	ended, err := r.readFates(ctx, latestFatesSQL, saga, MaxEnded)
	if err != nil || len(r.suspects(ended)) == 0 {
		return nil, err
	}
	horizon := ended[len(ended)-1].ended
	if len(ended) == MaxEnded {
		older, err := r.readFates(ctx, olderFatesSQL, saga, olderSample, horizon)
		if err != nil {
			return nil, err
		}
		ended = append(ended, older...)
	}
	suspects := slices.DeleteFunc(r.suspects(ended), func(c cohort) bool { return !slices.ContainsFunc(c.ended, fate.wentWell) })
	for _, c := range suspects[:min(len(suspects), maxSuspects)] {
		switch s, err := r.confirmStreak(ctx, saga, c); {
		case err != nil:
			return nil, err
		case s != nil:
			s.sampled = slices.ContainsFunc(s.lost, func(f fate) bool { return f.ended.Before(horizon) })
			return s, r.readCode(ctx, saga, s)
		}
	}
	return nil, nil
}

// confirmStreak adds the unfinished instances to c, and returns its streak if that is still unusual.
func (r *reader) confirmStreak(ctx context.Context, saga string, c cohort) (*streak, error) {
	for _, outcome := range c.streak.causes() {
		passed, err := r.readPassed(ctx, saga, c.tenant, outcome)
		if err != nil {
			return nil, err
		}
		s := findStreak(slices.Concat(c.ended, passed))
		if !s.isUnusual() || !slices.Contains(s.causes(), outcome) {
			continue
		}
		s.tenant = c.tenant
		s.outcome = outcome
		if alone, err := r.haveFewPeers(ctx, saga, c.tenant, s.endedBy(outcome)); alone || err != nil {
			return &s, err
		}
	}
	return nil, nil
}

func (r *reader) readFates(ctx context.Context, sql string, args ...any) ([]fate, error) {
	return bulk.Collect(r.query(ctx, sql, args...), func(f *fate) []any {
		return []any{&f.tenant, &f.key, &f.run, &f.started, &f.ended, &f.began, &f.outcome}
	})
}

const (
	fatesSQL = `SELECT s.tenant, s.key, s.run, s.started_at, s.ended_at, s.began, ` + flow.OutcomeSQL + ` FROM {schema}.sagas s WHERE s.saga = $1`

	latestFatesSQL = fatesSQL + ` AND s.ended_at IS NOT NULL ORDER BY s.ended_at DESC LIMIT $2`

	// olderFatesSQL reads periods that double in length, and reach 48 days back.
	olderFatesSQL = `
SELECT f.* FROM generate_series(0, 19) n, LATERAL (` + fatesSQL + `
     AND s.ended_at < $3::timestamptz - (2 ^ n - 1) * interval '4 s' AND s.ended_at >= $3::timestamptz - (2 ^ (n + 1) - 1) * interval '4 s'
   ORDER BY s.ended_at DESC LIMIT $2) f`
)

// readPassed returns recent running instances that are past the step of an outcome. They may need days to complete.
func (r *reader) readPassed(ctx context.Context, saga, tenant, outcome string) (passed []fate, err error) {
	_, name := flow.SplitOutcome(outcome)
	if name == "" {
		return nil, nil
	}
	f := fate{outcome: passedStep}
	var stored []byte
	_, err = pgx.ForEachRow(r.query(ctx, runningSQL, saga, maxUnfinished, tenant, maxPeers), []any{&f.started, &f.began, &stored}, func() error {
		if hasPassed(stored, name) {
			passed = append(passed, f)
		}
		return nil
	})
	return passed, err
}

// hasPassed reports whether the stored progress is past a declared step. If that is in a saga.Child, one child is enough.
func hasPassed(stored []byte, step string) bool {
	var progress flow.Progress
	_ = json.Unmarshal(stored, &progress) // as in stepsOf
	nesting := flow.NestingOf(progress.Extra)
	return slices.ContainsFunc(progress.Steps, func(s flow.Step) bool {
		declared, _, item := nesting.Split(s.Name)
		return declared == step && item == "" && (s.State == flow.Done || s.State == flow.Skipped)
	})
}

const runningSQL = `
SELECT started_at, began, progress FROM (
  SELECT * FROM {schema}.sagas WHERE saga = $1 AND state = 'running' AND ended_at IS NULL ORDER BY changed_at DESC LIMIT $4) s
 WHERE $3 IN ('', tenant) LIMIT $2`

func stepsOf(stored []byte) []flow.Step {
	var progress flow.Progress
	_ = json.Unmarshal(stored, &progress) // the manager reports progress that cannot be decoded
	return progress.Steps
}

// haveFewPeers reports whether few of the instances that began beside the lost ones have completed or are running. A
// refusal can be much quicker than a success. It leaves out the later half, whose peers may be about to follow them.
func (r *reader) haveFewPeers(ctx context.Context, saga, tenant string, lost []fate) (bool, error) {
	lost = lost[:min(len(lost), maxBaseline)]
	lost = lost[len(lost)/2:]
	first := lost[len(lost)-1]
	last := lost[0]
	var peers int
	err := r.row(ctx, peersSQL, []any{saga, first.started, first.began, last.started, last.began, maxPeers, tenant}, &peers)
	return peers*rareCompletion <= len(lost), err
}

const peersSQL = `
SELECT count(*) FROM (
  (SELECT tenant, state, started_at, began FROM {schema}.sagas WHERE saga = $1 AND ended_at >= $2 ORDER BY ended_at LIMIT $6)
  UNION ALL
  (SELECT tenant, state, started_at, began FROM {schema}.sagas WHERE saga = $1 AND state = 'running' AND ended_at IS NULL AND changed_at >= $2
    ORDER BY changed_at LIMIT $6)) s
 WHERE state <> 'compensated' AND $7 IN ('', tenant)
   AND (started_at, began) >= ($2, $3::bigint) AND (started_at, began) <= ($4::timestamptz, $5::bigint)`

// readCode sets the most frequent code with which the step of s.outcome has ended the latest instances.
func (r *reader) readCode(ctx context.Context, saga string, s *streak) error {
	_, name := flow.SplitOutcome(s.outcome)
	if name == "" {
		return nil
	}
	var keys []string
	var runs []int
	lost := s.endedBy(s.outcome)
	for _, f := range lost[:min(len(lost), codeSample)] {
		keys = append(keys, f.key)
		runs = append(runs, f.run)
	}
	counts := map[string]int{}
	var stored []byte
	_, err := pgx.ForEachRow(r.query(ctx, progressSQL, saga, keys, runs), []any{&stored}, func() error {
		for _, step := range stepsOf(stored) {
			if base, _ := flow.SplitItem(step.Name); base != name || step.Text == "" {
				continue
			}
			code := flow.CodeOf(step.Text)
			counts[code]++
			if counts[code] >= counts[s.code] {
				s.code = code
				s.reason = flow.PlainCause(step.Text)
			}
		}
		return nil
	})
	return err
}

const progressSQL = `
SELECT (SELECT s.progress FROM {schema}.sagas s WHERE s.saga = $1 AND s.key = k.key AND s.run = k.run)
  FROM unnest($2::text[], $3::int[]) k(key, run)`
