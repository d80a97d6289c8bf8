package overview

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// crashLoop is the number of restarts without progress that an ordinary kill does not explain.
const crashLoop = 2

// restarting describes a consumer whose process has died since its last progress.
type restarting struct {
	name              string
	version, restarts int
	deaths            int // of the process while it handled one message of this consumer
}

// readCrashes reads the segments, because a dying process writes no report.
func (r *reader) readCrashes(ctx context.Context) error {
	read := func(suspects bool) (err error) {
		rows, _ := r.pool.Query(ctx, pgsql.Expand(registry.RestartingSQL(suspects), r.Schema))
		r.crashes, err = bulk.Collect(rows, func(c *restarting) []any { return []any{&c.name, &c.version, &c.restarts, &c.deaths} })
		return err
	}
	err := read(true)
	if r.tolerate(err, "suspects") == nil && pgsql.Is(err, pgsql.InsufficientPrivilege) {
		err = read(false)
	}
	return r.tolerate(err, "segments")
}

// checkCrashes reports one problem, because all consumers of a process restart together. It names every consumer that
// was handling a message at the most deaths.
func (r *Reading) checkCrashes() {
	var suspects []string
	var about Problem
	var restarts, deaths int
	for _, crash := range r.crashes {
		c := r.findConsumer(crash.name, crash.version)
		if c == nil || !c.expectsWorker() {
			continue
		}
		if restarts = max(restarts, crash.restarts); crash.restarts >= crashLoop {
			c.failing = "its process keeps dying"
			c.Reason = cmp.Or(c.Reason, c.failing)
		}
		if deaths = max(deaths, crash.deaths); crash.deaths == deaths && deaths > 0 {
			suspects, about.Subject = append(suspects, c.title()), c.problem(0).Subject
		}
	}
	if restarts < crashLoop {
		return
	}
	summary := fmt.Sprintf("A process keeps dying: it is in a crash loop, and has restarted %d times without progress.", restarts)
	if len(suspects) > 0 {
		summary = fmt.Sprintf("%s is in a crash loop: the process has died and restarted %d times without progress.",
			safetext.Shorten(strings.Join(suspects, " or "), 300), restarts)
	}
	if len(suspects) > 1 {
		about = Problem{}
	}
	r.report(about, Critical, CrashLoop, summary,
		"Read the last output of the process for an exit, a panic or a lack of memory. If one message is the cause, it becomes a dead letter after five deaths.")
}

// findConsumer returns nil for an unknown consumer. The version of a shadow is negative.
func (r *Reading) findConsumer(name string, version int) *Consumer {
	i := slices.IndexFunc(r.Consumers, func(c Consumer) bool {
		stored := registry.Ref{Version: version}
		return c.Name == name && c.Version == stored.Number() && c.Shadow == stored.IsShadow()
	})
	if i < 0 {
		return nil
	}
	return &r.Consumers[i]
}
