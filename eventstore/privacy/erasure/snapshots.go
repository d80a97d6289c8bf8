package erasure

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
)

// uncleanedSnapshotsSQL joins each completed erasure e with the snapshots o that may hold its data, and that no App cleans.
const uncleanedSnapshotsSQL = `
  FROM (` + shapecheck.OutsideSnapshotsSQL + `) o JOIN {schema}.erasures e ON e.completed_at > o.since
 WHERE e.events > 0 AND CASE WHEN ` + control.IsRemovalSQL + ` THEN true
                             WHEN ` + control.IsDeletionSQL + ` THEN starts_with(` + control.DeletedStreamSQL + `, o.category || '-')
                             ELSE o.personal END`

var uncleanedSnapshots = remains{
	ofSubjectsSQL: "SELECT e.subject, o.category, " + control.IsDeletionSQL + uncleanedSnapshotsSQL + " AND e.subject = ANY ($1) ORDER BY 2",
	summarySQL:    "SELECT DISTINCT o.category, " + control.IsDeletionSQL + uncleanedSnapshotsSQL + " ORDER BY 1, 2",
	newPlace:      func() place { return new(outsideSnapshots) },
}

// outsideSnapshots are the snapshots of one aggregate type.
type outsideSnapshots struct {
	category string
	deletion bool
}

func (s *outsideSnapshots) targets() []any { return []any{&s.category, &s.deletion} }

// finding is a guess, because the program may have dropped its snapshots since.
func (s *outsideSnapshots) finding() finding.Finding {
	return finding.Finding{
		Code: uncheckedCode(s.deletion), Subject: "snapshots/" + s.category, Guess: true, Suspicion: true,
		Cause:  fmt.Sprintf("a repository that is not on an App's store keeps snapshots of aggregate %q in a snapshot store of its own", s.category),
		Remedy: "call its Snapshots().DropAll after each erasure or deletion, or create it on App.Store(); then accept this finding",
	}
}
