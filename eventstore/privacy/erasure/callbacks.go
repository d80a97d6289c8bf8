package erasure

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

var idleCallbacks = remains{
	ofSubjectsSQL: "SELECT subject, v.consumer, max(v.version)" + versions.IdleCallbacksSQL + " AND subject = ANY ($1) GROUP BY 1, 2 ORDER BY 2",
	summarySQL:    "SELECT v.consumer, max(v.version)" + versions.IdleCallbacksSQL + " GROUP BY 1 ORDER BY 1",
	newPlace:      func() place { return new(idleCallback) },
}

// idleCallback is a projection whose OnForget has done nothing.
type idleCallback struct{ ref registry.Ref }

func (c *idleCallback) targets() []any { return []any{&c.ref.Name, &c.ref.Version} }

// finding is a guess, because the handlers may store none of the values that they see.
func (c *idleCallback) finding() finding.Finding {
	ref := c.ref
	return finding.Finding{
		Code: "erasure-unchecked", Subject: "onforget/" + ref.Name, Guess: true, Suspicion: true,
		Cause: fmt.Sprintf("OnForget of projection %s has run no statement for a subject, although its handlers may have seen personal values", ref),
		Remedy: "if its tables had none to remove, accept this finding; otherwise correct OnForget, raise Version, " +
			"delete the values from any table that is not in Tables, and then run `" +
			safetext.Command("daybook projection drop %s %d", ref.Name, ref.Version) + "`",
	}
}
