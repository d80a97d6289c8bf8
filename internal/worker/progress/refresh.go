package progress

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

const (
	// longestRest is the time after its last commit in which a segment may be resting. It allows for the next commit.
	longestRest = demand.MaxRest + answerTime
	// answerTime is how long workers have to answer a demand.
	answerTime = 250 * time.Millisecond
	// answerCommits is the number of commits after which a segment that is still behind has a real backlog. The first
	// may have begun before the demand, and the second may have only the events that were read by then.
	answerCommits = 3
)

// Refresh lets resting consumers store their progress, so that the next reading shows only real lag. Without names, it
// covers all. It reports whether any was behind. db must not be a transaction.
//
// Refresh waits only for workers that have committed recently, and for at most a quarter of the time that ctx has left.
// It takes one statement if none is behind. It ignores failures, which the caller's reading meets too.
func Refresh(ctx context.Context, db demand.Querier, schema string, names ...string) bool {
	first := readResting(ctx, db, schema, names, 0)
	if len(first.checkpoints) == 0 {
		return false
	}
	names = first.names()
	giveUp := time.Now().Add(first.patience(ctx))
	asker := demand.Asker{DB: db, Schema: schema}
	pause := backoff.Exponential{Min: 4 * time.Millisecond, Max: 2 * demand.QuickTick}
	commits := map[segmentID]int{}
	for awaited := first.checkpoints; len(awaited) > 0; {
		asker.Reach(ctx, first.end, names...)
		if time.Now().After(giveUp) || !pause.Sleep(ctx) {
			break
		}
		now := readResting(ctx, db, schema, names, first.end)
		for id, before := range awaited {
			checkpoint, behind := now.checkpoints[id]
			if checkpoint != before {
				awaited[id] = checkpoint
				commits[id]++
			}
			if !behind || commits[id] == answerCommits {
				delete(awaited, id)
			}
		}
	}
	return true
}

type segmentID struct {
	consumer        string
	version, number int
}

// resting lists the segments that may have come further than their checkpoints say.
type resting struct {
	checkpoints map[segmentID]int64
	end         int64
	onStandby   bool
}

func (r resting) names() (names []string) {
	for id := range r.checkpoints {
		names = append(names, id.consumer)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (r resting) patience(ctx context.Context) time.Duration {
	limit := answerTime
	if r.onStandby { // it carries no demand, so the rest must end by itself
		limit = longestRest
	}
	if deadline, set := ctx.Deadline(); set {
		return min(limit, time.Until(deadline)/4)
	}
	return limit
}

// readResting finds the segments before end, or before the end of the log if that is 0. It finds none after a failure.
func readResting(ctx context.Context, db demand.Querier, schema string, names []string, end int64) resting {
	rows, err := db.Query(ctx, pgsql.Expand(restingSQL, schema), pgsql.NotNull(names), longestRest.Seconds(), end)
	if err != nil {
		return resting{}
	}
	r := resting{checkpoints: map[segmentID]int64{}}
	var id segmentID
	var checkpoint int64
	if _, err := pgx.ForEachRow(rows, []any{&id.consumer, &id.version, &id.number, &checkpoint, &r.end, &r.onStandby}, func() error {
		r.checkpoints[id] = checkpoint
		return nil
	}); err != nil {
		return resting{}
	}
	return r
}

// restingSQL leaves out the builds that are inactive or incomplete, which never rest.
var restingSQL = `
WITH recent AS MATERIALIZED (
  SELECT c.consumer, c.version, g.segment, g.floor FROM ` + withBuilds + ` JOIN {schema}.segments g USING (consumer, version)
   WHERE (cardinality($1::text[]) = 0 OR c.consumer = ANY ($1::text[])) AND c.state = 'running' AND ` + isReader + `
     AND g.floor >= coalesce(v.target, 0) AND ` + registry.HasWorkerSQL("g") + `
     AND g.committed_at > clock_timestamp() - make_interval(secs => $2)),
log AS MATERIALIZED (SELECT coalesce(nullif($3::bigint, 0), {schema}.log_end(min(floor))) AS last FROM recent HAVING count(*) > 0)
SELECT recent.*, log.last, pg_is_in_recovery() FROM recent JOIN log ON recent.floor < log.last`

// Lagging returns the sorted names of the consumers whose work is of the kind [Behind].
func Lagging(work []Work) (names []string) {
	for _, w := range work {
		if w.Kind == Behind {
			names = append(names, w.Consumer.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Attend keeps the consumers from resting that a result of [Pending] waits for. Call it after each poll. It asks all
// consumers if the result may not name each of them.
func Attend(ctx context.Context, asker *demand.Asker, work []Work) {
	names := Lagging(work)
	switch {
	case len(names) > 0 && len(work) == maxPending, slices.ContainsFunc(work, func(w Work) bool { return w.Kind == Other }):
		asker.Attend(ctx, demand.Briefly)
	case len(names) > 0:
		asker.Attend(ctx, demand.Briefly, names...)
	}
}
