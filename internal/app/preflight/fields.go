package preflight

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/development"
)

// auditShapes reports the stored events that this release cannot read in full. The start-up check tolerates them after
// a rollback.
func auditShapes(ctx context.Context, in input) (found []Finding, _ error) {
	scopes, err := in.Scopes()
	if err != nil {
		return nil, err
	}
	safeHead := sync.OnceValues(func() (int64, error) {
		head, err := in.Store.SafeHead(ctx)
		return head.Ordinal(), err
	})
	problems, err := in.shapeChecker(in.Pool, safeHead).Audit(ctx, scopes...)
	remedy := "deploy a release that reads them, then rebuild the projections that have processed them"
	if len(problems) > 0 {
		if marked, _ := development.IsMarked(ctx, in.Pool); marked { // after an error, the other remedy holds too
			remedy = "another branch has written them: switch back to it, or start afresh with `daybook reset`"
		}
	}
	for _, p := range problems {
		if !slices.ContainsFunc(found, func(f Finding) bool { return f.Subject == p.Name }) {
			cause, _ := p.Explain() // ignore its remedy, which would discard a later release's data
			found = append(found, Finding{
				Code: "unreadable-events", Subject: p.Name, Cause: cause, AfterRollback: true,
				Remedy: remedy,
			})
		}
	}
	return found, err
}

// logIgnoredNames logs the events whose json field names the codec ignores. That loses no data, so it is no finding.
func logIgnoredNames(_ context.Context, in input) ([]Finding, error) {
	catalogs := in.catalogs()
	type detector interface {
		IgnoredJSONTags(reflect.Type) (hidden, renamed []string)
	}
	var ignoringNames []string
	for _, category := range slices.Sorted(maps.Keys(catalogs)) {
		for _, name := range catalogs[category].Types() {
			chain := upcast.Of(catalogs[category])[name].Chain
			if codec, ok := chain.Codec().(detector); ok {
				if _, renamed := codec.IgnoredJSONTags(chain.GoType()); len(renamed) > 0 {
					ignoringNames = append(ignoringNames, name)
				}
			}
		}
	}
	if len(ignoringNames) > 0 {
		in.Logger.Info("daybook: these events are stored under their Go field names: to use their json tags, "+
			"add eventstore.EncodedAs(eventstore.MsgpackJSONTags) to the TypeOf", "events", ignoringNames)
	}
	return nil, nil
}
