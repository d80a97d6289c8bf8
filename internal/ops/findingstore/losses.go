package findingstore

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/store/losses"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// CommitsLost is the code of the finding that a failover or a restore has lost commits. Its subject names the loss.
const CommitsLost = "commits-lost"

// Losses returns a finding for each recorded loss of commits. One that no process has seen is a suspicion.
func Losses(ctx context.Context, db pgsql.DB, schema string) (found []Stored, _ error) {
	all, err := losses.List(ctx, db, schema)
	if len(all) == 0 {
		return nil, err
	}
	views, err := mirror.Views(ctx, db, schema)
	if err != nil && !pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return nil, err
	}
	for _, loss := range all {
		f := finding.Finding{
			Code: CommitsLost, Subject: loss.Name, Accepted: loss.Accepted, Suspicion: !loss.Seen,
			Cause:  "a restore may have lost commits that other systems know of",
			Remedy: "repeat the erasures, and reconcile the systems that got messages or calls",
		}
		if loss.Seen {
			f.Cause = "a failover or restore has lost commits that other systems may know of"
		}
		resend := "call Resend on each mirror, and when its copy has ended"
		if loss.IsEpoch() {
			f.Remedy, resend = "reconcile the systems that got messages or calls", "when the copy of a mirror has ended"
		}
		if len(views) > 0 {
			f.Cause += ", such as the targets of these mirrors: " + strings.Join(slices.Sorted(maps.Keys(views)), ", ")
			f.Remedy += "; " + resend + ", delete the target's rows with an earlier Revision"
		}
		f.Remedy += "; then run `" + safetext.Command("daybook epoch accept-loss %s", loss.Name) + "`, or add " + f.ID() + " to Config.Accept"
		found = append(found, Stored{f, "the database", Audit, loss.At})
	}
	return found, nil
}

// withLosses replaces the programs' copies of the findings about losses, in a list that has the accepted findings last.
func withLosses(ctx context.Context, db pgsql.DB, schema string, list []Stored) ([]Stored, error) {
	current, err := Losses(ctx, db, schema)
	list = slices.DeleteFunc(list, func(s Stored) bool { return s.Code == CommitsLost })
	for _, loss := range current {
		if loss.Accepted {
			list = append(list, loss)
		} else {
			list = slices.Insert(list, 0, loss)
		}
	}
	return list, err
}
