package aggregate

import (
	"fmt"
	"log/slog"

	"github.com/daybook-go/daybook/internal/ability"
)

const copyableState = `export that field or change its type, and tag it "-" only if it stays empty`

// reportChoices reports what the repository's options and the type of its state turn off. uncopyable is the reason why
// its states cannot be copied, or nil.
func (r *repository) reportChoices(store *ability.Set, config repositoryConfig, uncopyable error) {
	var state ability.Reason
	if uncopyable != nil {
		state = ability.Reason{Cause: "its state cannot be copied: " + uncopyable.Error(), Remedy: copyableState}
	}
	switch {
	case r.cache != nil:
	case config.cacheBytes != nil:
		r.reportOff(store, ability.Cache, ability.Reason{Cause: fmt.Sprintf("it has WithCache(%d)", *config.cacheBytes), Remedy: "pass a positive size"})
	default:
		r.reportOff(store, ability.Cache, store.Cache.Off)
		r.reportOff(store, ability.Cache, state)
	}
	if r.copier == nil {
		r.reportOff(store, ability.SharedCommits, state)
	}
	if r.periods != nil && r.snapshots != nil && !store.Keeps(r.snapshots.abilities) {
		r.reportOff(store, ability.Periods, ability.Reason{
			Cause:  fmt.Sprintf("its snapshot store is %T, whose loads know no periods", r.snapshots.store),
			Remedy: "use the snapshots of the event store, or a wrapper of them that is an eventstore.ObservingStore",
		})
	}
	if !r.useQueues {
		r.reportOff(store, ability.SharedCommits, ability.Reason{Cause: "it has WithoutLanes", Remedy: "remove that option"})
	}
	if r.retry.Retries < 0 {
		r.reportOff(store, ability.SharedCommits, ability.Reason{Cause: "its Retry.Retries is negative", Remedy: "allow retries"})
	}
}

// reportWrapper reports what an undeclared wrapper hides.
func (r *repository) reportWrapper(hidden *ability.Set, config repositoryConfig) {
	wrapped := ability.Wrapped(r.abilities.Store)
	if hidden.Cache.IsOn() && config.cacheBytes == nil {
		r.reportOff(hidden, ability.Cache, wrapped)
	}
	if hidden.Chains.IsOn() {
		r.reportOff(hidden, ability.SharedCommits, wrapped)
		r.reportOff(hidden, ability.LocalSteps, wrapped)
	}
	if r.periods != nil {
		r.reportOff(hidden, ability.Periods, wrapped)
	}
}

// reportUncached reports a value of the state that cannot be copied, although its type can.
func (r *repository) reportUncached(err error) {
	// The error can quote the state, so it stays out of the process's stored report.
	reason := ability.Reason{
		Cause:  `some of its states cannot be copied exactly, as with a time that is not in UTC or a value in a field tagged "-"`,
		Remedy: "change that field, which the log names if the aggregate has the option WithCache",
	}
	r.reportOff(r.abilities, ability.Cache, reason)
	r.reportOff(r.abilities, ability.SharedCommits, reason)
	if !r.cache.requested {
		return
	}
	r.logger().Warn("aggregate: state cannot be cached", "category", r.typ.category, "error", err.Error())
}

func (r *repository) reportOff(store *ability.Set, speedup ability.Speedup, reason ability.Reason) {
	if store.Speedups != nil {
		store.Speedups.Add(ability.Off{Speedup: speedup, Subject: fmt.Sprintf("aggregate %q", r.typ.category), Reason: reason})
	}
}

func (r *repository) logger() *slog.Logger {
	if r.snapshots != nil {
		return r.snapshots.policy.Logger
	}
	return slog.Default()
}
