package preflight

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/evolution/names"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
)

// pauseFindings reports the pauses of names that the release no longer uses. It may do the same work under another name,
// or not at all, so the findings are guesses.
func pauseFindings(ctx context.Context, in input, checker names.Checker) (found []Finding, _ error) {
	pauses, err := findingstore.Pauses(ctx, in.Pool, in.Schema)
	if err != nil || len(pauses) == 0 {
		return nil, err
	}
	dropped, err := checker.Dropped(ctx)
	if err != nil {
		return nil, err
	}
	for _, p := range pauses {
		kind := names.Kind(p.Kind)
		successor, gone := dropped[names.Name{Kind: kind, Name: p.Name}]
		var change, ending string
		switch {
		case kind == names.Command:
			change = in.commandChange(p.Name, gone)
			ending = "run `" + safetext.Command("daybook command resume %s --reason WHY", p.Name) + "` when its own commands may run"
		case kind == names.Job && gone:
			change = notRegistered
			ending = "run `" + safetext.Command("daybook schedule remove %s --reason WHY", p.Name) + "`"
		case successor != "": // a pause also precedes the removal of a projection
			change = fmt.Sprintf("this release registers %q instead", successor)
			ending = "resume or remove the old one"
		}
		if change != "" {
			found = append(found, Finding{
				Code: findingstore.PauseBypassed, Subject: p.Name, AfterRollback: true, Guess: true, Suspicion: true,
				Cause:  fmt.Sprintf("%s %q is paused, but %s, so the pause does not hold what replaces it", kind, p.Name, change),
				Remedy: "pause what replaces it, if that must wait too, and " + ending,
			})
		}
	}
	return found, nil
}

const notRegistered = "this release no longer registers it"

// commandChange says why new work may avoid a command type, or returns "". gone means that the release has dropped the type.
func (rel Release) commandChange(commandType string, gone bool) string {
	newest := map[string]saga.Definition{}
	for _, d := range rel.Program.Sagas {
		if other, ok := newest[d.Name()]; !ok || d.Version() > other.Version() {
			newest[d.Name()] = d
		}
	}
	sagaName, call, _ := queue.SplitCall(commandType)
	if d, registered := newest[sagaName]; registered {
		if hasCall(d, call) {
			return ""
		}
		return fmt.Sprintf("version %d of the saga has no such call", d.Version())
	}
	if gone {
		return notRegistered
	}
	for _, d := range rel.Program.Sagas {
		if latest := newest[d.Name()]; rel.sends(d, commandType) && !rel.sends(latest, commandType) {
			return fmt.Sprintf("version %d of saga %q no longer sends it", latest.Version(), d.Name())
		}
	}
	return ""
}

func hasCall(d saga.Definition, name string) bool {
	parts, _ := flow.PartsOf(d)
	return slices.ContainsFunc(parts.Calls, func(c flow.Call) bool {
		_, call, _ := queue.SplitCall(c.Type)
		return call == name
	})
}

// sends reports whether a definition declares a step that sends a command type.
func (rel Release) sends(d saga.Definition, commandType string) bool {
	chain := inner.Of(rel.Bus).StoredTypes()[commandType]
	parts, _ := flow.PartsOf(d)
	return chain != nil && slices.ContainsFunc(parts.Sends, func(s flow.Send) bool { return s.Payload == chain.GoType() })
}
