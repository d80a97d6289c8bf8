package aggregate

import (
	"context"
	"iter"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
)

// pendingVersion returns the version that ctx expects, or nil. A later call of a handler is exempt once the version has
// been checked, because that version is then in the past.
func (c *command) pendingVersion(ctx context.Context) *eventstore.ExpectedVersion {
	want := versionFromContext(ctx)
	if want == nil || *want == eventstore.AnyVersion || !c.usesKeyOf(ctx) && aggregates.VersionChecked(ctx) {
		return nil
	}
	return want
}

func (c *command) usesKeyOf(ctx context.Context) bool {
	return c.config.key == nil && keyFromContext(ctx) != nil
}

// requireVersion makes the unit of work enforce the pending version.
func (c *command) requireVersion(ctx context.Context) {
	want := c.pendingVersion(ctx)
	if want == nil {
		return
	}
	run, registered, usesKey := c.run, c.registered, c.usesKeyOf(ctx)
	c.run = func(w *Work) error {
		err := run(w)
		checked, mismatch := w.checkVersion(keydetail.HandlerFrom(ctx).Target, *want)
		switch {
		case mismatch != nil:
			return mismatch
		case err != nil, checked, !registered && (w.comparedWith(*want) || !usesKey && !w.hasEvents()):
			return err
		}
		return misuse("the command expects a version, but its id names no single aggregate that it uses: " +
			`send it to the name of that aggregate's stream, such as "order-42"`)
	}
}

// checkVersion compares want with the version of the aggregate that target names. It reports false unless exactly one
// member matches.
func (w *Work) checkVersion(target string, want eventstore.ExpectedVersion) (checked bool, _ error) {
	loaded := map[eventstore.StreamID]eventstore.Version{}
	for m := range w.touched() {
		loaded[tenancy.Short(w.tenant, m.id)] = m.base.version
	}
	streams := named(target, maps.Keys(loaded))
	if len(streams) != 1 {
		return false, nil
	}
	noteVersionChecked(w.ctx)
	if have := loaded[streams[0]]; !want.Holds(have) {
		return true, &VersionError{Stream: streams[0], Want: want, Have: have}
	}
	return true, nil
}

// comparedWith reports whether the function has asked for the version of a member that want describes.
func (w *Work) comparedWith(want eventstore.ExpectedVersion) bool {
	return slices.ContainsFunc(w.order, func(m *member) bool { return m.versionAsked && want.Holds(m.base.version) })
}

// named returns the streams that the target of a command may mean. An empty target means any.
func named(target string, streams iter.Seq[eventstore.StreamID]) []eventstore.StreamID {
	return slices.DeleteFunc(slices.Collect(streams), func(s eventstore.StreamID) bool {
		return target != "" && s.ID != target && s.String() != target
	})
}
