package idle

import (
	"cmp"
	"context"
	"fmt"

	"github.com/daybook-go/daybook/internal/projection/versions"
)

// retrySwitches clears the stored error of each failed version switch. Otherwise WaitIdle could report an old failure
// before a starting runner has retried it.
func (load *Workload) retrySwitches(ctx context.Context) error {
	deployed := load.Program.Deployed()
	builds, err := deployed.Builds(ctx, load.Background, load.Schema)
	if err != nil {
		return err
	}
	return versions.RetrySwitches(ctx, load.Pool, builds, deployed...)
}

// rebuildWork describes one build that will finish without an operator, or returns "". A blocked build is an error.
func (load *Workload) rebuildWork(ctx context.Context) (pending string, err error) {
	builds, err := load.Program.Deployed().Builds(ctx, load.Background, load.Schema)
	if err != nil {
		return "", err
	}
	for _, p := range load.Program.Projections() {
		ref := p.ConsumerRef()
		siblings := versions.Named(builds, ref.Name)
		b, unfinished := versions.Unfinished(siblings, ref.Version)
		expected := unfinished && b.Automatic() || b.Role == versions.Active && b.HasPending
		if read, ok := versions.Serving(siblings, ref.Version); ok && read.HasPending && !expected { // this App reads another inline version, or a retired one
			b, ref.Version, expected = read, read.Version, true
		}
		switch {
		case !unfinished && versions.MayReturn(siblings, b):
			pending = cmp.Or(pending, fmt.Sprintf("projection %s is about to replace a higher version that has no worker", ref))
		case !expected:
		case b.State == "paused":
			pending = cmp.Or(pending, fmt.Sprintf("the build of projection %s is paused", ref))
		case b.Blocked() != "":
			return "", fmt.Errorf("daybook: the build of projection %s is blocked: %s", ref, b.Blocked())
		case b.Outdated:
			pending = cmp.Or(pending, fmt.Sprintf("projection %s is %s", ref, versions.AwaitsNewerCode))
		case !b.Live:
			pending = cmp.Or(pending, fmt.Sprintf("projection %s has no worker: check Config.Roles, and that App.Run is active", ref))
		default:
			pending = cmp.Or(pending, fmt.Sprintf("projection %s is rebuilding", ref))
		}
	}
	return pending, nil
}
