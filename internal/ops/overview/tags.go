package overview

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
	"github.com/daybook-go/daybook/internal/worker/report"
)

func (r *reader) readTags(ctx context.Context) (err error) {
	r.Tags, err = tagadmin.Admin{DB: r.pool, Schema: r.Schema}.List(ctx)
	return r.tolerate(err, "tagged_types", "event_tags")
}

func (r *Reading) checkTags() {
	for _, t := range r.Tags {
		if t.State == tagadmin.Tagging {
			t.Next = "No worker is tagging. Start the workers of a release that declares it. If no release declares it any more, run " +
				suggest("daybook tags remove %s", t.Name) + "."
			if slices.ContainsFunc(r.Processes, isTagging) {
				t.Next = "A worker is tagging. If the percentage does not rise, check that its release declares the name for all types."
			}
		}
		if t.State != tagadmin.Ready {
			r.report(Problem{}, escalate(t.State == tagadmin.Stopped, Warning, Critical), TagsNotReady,
				fmt.Sprintf("The %s %q is not ready: %s, with %d%% of the log tagged.", t.Kind, t.Name, t.State, t.Percent), t.Next)
		}
		if len(t.Duplicates) > 0 && !slices.Contains(r.keptDuplicates, t.Name) {
			r.report(Problem{}, Warning, DuplicateValues, fmt.Sprintf("Several streams hold the same value of the unique key %q.", t.Name),
				"List them with `daybook tags`, and "+t.DuplicateRemedy()+".")
		}
	}
}

func isTagging(p report.Process) bool {
	return p.State == report.Alive && slices.ContainsFunc(p.Workers, func(w report.Worker) bool { return w.Kind == report.Maintenance && w.Name == "tagging" })
}
