package overview

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// crashLoop is the number of restarts without progress that an ordinary kill does not explain.
const crashLoop = 2

// restarting describes a consumer whose process keeps dying.
type restarting struct {
	name              string
	version, restarts int
	deaths            int // of the process while it handled one message of this consumer
}

// readCrashes reads the segments, because a dying process writes no report.
func (r *reader) readCrashes(ctx context.Context) error {
	read := func(deaths string) (err error) {
		rows, _ := r.pool.Query(ctx, pgsql.Expand(fmt.Sprintf(crashesSQL, deaths), r.Schema), crashLoop)
		r.crashes, err = bulk.Collect(rows, func(c *restarting) []any { return []any{&c.name, &c.version, &c.restarts, &c.deaths} })
		return err
	}
	err := read(registry.SuspectedSQL)
	if r.tolerate(err, "suspects") == nil && pgsql.Is(err, pgsql.InsufficientPrivilege) {
		err = read("0")
	}
	return r.tolerate(err, "segments")
}

const crashesSQL = `
SELECT consumer, version, max(` + registry.RestartsSQL + `), max(%s) FROM {schema}.segments s
 WHERE ` + registry.RestartsSQL + ` >= $1 GROUP BY consumer, version ORDER BY 4 DESC, 3 DESC, consumer`

// checkCrashes reports one problem, because all consumers of a process restart together. It names the likely cause.
func (r *Reading) checkCrashes() {
	var first restarting
	var affected []*Consumer
	for _, crash := range r.crashes {
		if c := r.findConsumer(crash.name, crash.version); c != nil && c.expectsWorker() {
			if affected = append(affected, c); len(affected) == 1 {
				first = crash
			}
			c.failing = "its process keeps dying"
		}
	}
	if len(affected) == 0 {
		return
	}
	subject, about := affected[0].title()+" is in a crash loop", affected[0].problem(0)
	if n := len(affected); n > 1 && first.deaths == 0 {
		subject, about = fmt.Sprintf("%s and %s are in a crash loop", affected[0].title(), count(n-1, "other consumer")), Problem{}
	}
	r.report(about, Critical, CrashLoop, fmt.Sprintf("%s: the process has died and restarted %d times without progress.", subject, first.restarts),
		"Read the last output of the process for an exit, a panic or a lack of memory. If one message is the cause, it becomes a dead letter after five deaths.")
}

// findConsumer returns nil for an unknown consumer. The version of a shadow is negative.
func (r *Reading) findConsumer(name string, version int) *Consumer {
	i := slices.IndexFunc(r.Consumers, func(c Consumer) bool {
		return c.Name == name && c.Version == max(version, -version) && c.Shadow == (version < 0)
	})
	if i < 0 {
		return nil
	}
	return &r.Consumers[i]
}
