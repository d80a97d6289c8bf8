package preflight

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// checkRemainders lists the registrations that will make an erasure or a deletion return an error. It refuses those that a
// release before 1.0 has installed, because the same call returned nil there, and logs the others.
//
// Any program can delete a stream, so deletions count only in a store that has had one.
func checkRemainders(ctx context.Context, in input, _ *outcome) error {
	implied := impliedRemainders(in.Release)
	finding.Accept(implied, in.Accept)
	implied = slices.DeleteFunc(implied, func(f Finding) bool { return f.Accepted || f.Code == erasureUnchecked && !in.Program.NeedsKeys })
	if len(implied) == 0 {
		return nil
	}
	var deletes bool
	var upgraded []string
	err := in.Pool.QueryRow(ctx, pgsql.Expand("SELECT "+versions.EverDeletedSQL+", "+shapecheck.EarlierConsumersSQL, in.Schema)).Scan(&deletes, &upgraded)
	if err != nil {
		return err
	}
	var open several
	for _, f := range implied {
		switch {
		case f.Code == deletionUnchecked && !deletes:
		case slices.Contains(upgraded, f.Subject):
			open = append(open, refusal(f))
		case in.installs:
			finding.Log(in.Logger, f)
		}
	}
	return open.orNil()
}

const erasureUnchecked, deletionUnchecked = "erasure-unchecked", "deletion-unchecked"

// impliedRemainders returns a finding for each registration that an erasure or a deletion may not reach.
func impliedRemainders(rel Release) (found []Finding) {
	add := func(code, consumer, place, remedy string) {
		call := "Forget"
		if code == deletionUnchecked {
			call = "a deletion"
		}
		f := Finding{Code: code, Subject: consumer, Cause: fmt.Sprintf("%s can return an error, because it does not reach %s", call, place), Remedy: remedy}
		if !slices.Contains(found, f) { // several versions have one name
			found = append(found, f)
		}
	}
	outside := func(consumer, place string) {
		add(erasureUnchecked, consumer, place, "delete the subject's values there yourself")
		add(deletionUnchecked, consumer, place, "delete the data there yourself")
	}
	for _, p := range rel.Program.Projections() {
		s, _ := projector.Inspect(p) // the wiring is valid
		b := s.Declared(rel.Tenants)
		if s.Erasure == versions.EraseExceptEffects {
			outside(b.Name, fmt.Sprintf("what OnFire of window %q writes", b.Name))
		}
		if b.IsView() || b.IsWindow() || s.Erasure == versions.EraseNothing {
			continue
		}
		place := fmt.Sprintf("all that the handlers of projection %q write", b.Name)
		if s.Erasure != versions.EraseByCallback {
			add(erasureUnchecked, b.Name, place, "give it an OnForget, which may do nothing if it stores no personal values")
		}
		if b.IsInline() || len(b.Tables) == 0 {
			add(deletionUnchecked, b.Name, place, "list all its tables in Tables, and let it read the log asynchronously")
		}
	}
	for _, inbox := range rel.Program.InboxConfigs {
		outside(inbox.Name, fmt.Sprintf("the tables of inbox %q", inbox.Name))
	}
	if rel.Program.Publishes {
		outside("outbox-relay", "the messages that the App has published")
	}
	for _, d := range rel.Program.Sagas {
		add(deletionUnchecked, registry.SagaConsumer(d.Name()), fmt.Sprintf("the states and commands of saga %q", d.Name()), "wait until its instances are deleted")
	}
	return found
}
