// Package speedups explains the speed-ups that a program's registrations, settings and connections turn off. It decides
// nothing: it asks the functions that the store, the bus and the sagas decide by, and words their answers.
package speedups

import (
	"fmt"
	"path"
	"reflect"
	"runtime"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/conduct"
	"github.com/daybook-go/daybook/internal/store/inlining"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Setup holds the choices of one process that speed-ups depend on.
type Setup struct {
	Program *wiring.Program
	Bus     *bus.Bus
	// Middleware is Config.Middleware as the application gave it.
	Middleware []bus.Middleware
	// Unshared says why the store shares no commits.
	Unshared []ability.Reason
	// Inline is nil without inline projections.
	Inline inlining.Projections
	// LocalBudget is that of the saga manager. It matters only if the process RunsSagas.
	LocalBudget time.Duration
	RunsSagas   bool
	// Pooler is the store's TransactionPooler, whether declared or detected. QueryMode is that of its connections.
	Pooler    bool
	QueryMode pgx.QueryExecMode
}

// Explain adds the speed-ups that are off to c. It leaves out those that the program could not use anyway.
func (s Setup) Explain(c *ability.Collector) {
	sagas := s.localSagas()
	if len(sagas) == 0 {
		c.Omit(ability.LocalSteps)
	}
	for _, off := range slices.Concat(s.sharedCommits(), s.localSteps(sagas), s.omittedOutcomes(), s.connections()) {
		c.Add(off)
	}
}

// ofApp returns an entry for each reason, which concerns the whole App.
func ofApp(speedup ability.Speedup, reasons ...ability.Reason) (all []ability.Off) {
	for _, reason := range reasons {
		all = append(all, ability.Off{Speedup: speedup, Reason: reason})
	}
	return all
}

func (s Setup) sharedCommits() []ability.Off {
	return slices.Concat(ofApp(ability.SharedCommits, s.Unshared...), s.inlineHandlers(ability.SharedCommits))
}

// inlineHandlers returns an entry for each inline projection with handlers. Appends of other events lose nothing.
func (s Setup) inlineHandlers(speedup ability.Speedup) (all []ability.Off) {
	if s.Inline == nil {
		return nil
	}
	for _, name := range s.Inline.WithHandlers() {
		all = append(all, ability.Off{Speedup: speedup, Subject: fmt.Sprintf("the events of projection %q", name), Reason: ability.Reason{
			Cause:  "the projection is inline, and its handlers expect a transaction for each append",
			Remedy: "make it an inline View or, unless it must reject appends, give it a new Version without Inline",
		}})
	}
	return all
}

const declareMiddleware = "wrap the middleware in bus.Observing if it only observes"

func (s Setup) omittedOutcomes() []ability.Off {
	if !slices.ContainsFunc(s.Bus.Types(), func(name string) bool { return inner.Of(s.Bus).RouteInfo(name).Pure }) {
		return nil
	}
	return ofApp(ability.OmittedOutcomes, s.blameMiddleware(conduct.Level.SharesKeys, ability.Reason{
		Cause:  "might send a command twice, so commands without an idempotency key store an outcome too",
		Remedy: declareMiddleware + ", or do its work with bus.Authorize or bus.Admit",
	})...)
}

// blameMiddleware returns a copy of reason for each middleware that matches. Its cause begins with the middleware's name.
func (s Setup) blameMiddleware(matches func(conduct.Level) bool, reason ability.Reason) (all []ability.Reason) {
	for i, m := range s.Middleware {
		if matches(conduct.Of(m)) {
			cause := fmt.Sprintf("Config.Middleware[%d] (%s) %s", i, functionName(m), reason.Cause)
			all = append(all, ability.Reason{Cause: cause, Remedy: reason.Remedy})
		}
	}
	return all
}

// functionName returns the name of m's function, without the directory of its package.
func functionName(m bus.Middleware) string {
	if conduct.Of(m) != conduct.Unknown { // the function is the wrapper that declares the level
		return "from package bus"
	}
	return path.Base(runtime.FuncForPC(reflect.ValueOf(m).Pointer()).Name())
}

var behindPooler = ability.Reason{
	Cause: "the connections go through a pooler that is taken to be in transaction mode; " +
		"views and checkpoints then commit more often, which costs the database more",
	Remedy: "unset Config.Store.TransactionPooler and connect directly or, if the pooler is in session mode, " +
		"set Config.Store.SessionPooler and skip postgres.DetectPooler and AdaptToPooler",
}

func (s Setup) connections() (all []ability.Off) {
	unprepared := ability.Reason{
		Cause:  fmt.Sprintf("the pool's query mode is %q", s.QueryMode),
		Remedy: "leave default_query_exec_mode at pgx's default, and skip postgres.DetectPooler and AdaptToPooler",
	}
	if s.Pooler {
		all = ofApp(ability.Notifications, behindPooler)
		unprepared = ability.Reason{
			Cause: fmt.Sprintf("the connections go through a pooler, with the query mode %q", s.QueryMode),
			Remedy: pgsql.PoolerPreparesRemedy + ", leave default_query_exec_mode at pgx's default, " +
				"and call postgres.DetectPooler, not AdaptToPooler, before creating the pool",
		}
	}
	if s.QueryMode != pgx.QueryExecModeCacheStatement {
		all = append(all, ofApp(ability.PreparedStatements, unprepared)...)
	}
	return all
}
