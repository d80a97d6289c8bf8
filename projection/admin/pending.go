package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
)

// PendingRebuild is an unfinished rebuild with a [Scope].
type PendingRebuild struct {
	// Scope has either the stored name of a stream, or a tenant.
	Scope Scope `json:"scope"`
	// State is "waiting" (for its turn), "no worker", "running" or "blocked" (by a lock).
	State string `json:"state"`
	// Idle is the time for which it has made no progress.
	Idle time.Duration `json:"idle_ns"`
	// Blocker is the ID of the database process that holds the lock.
	Blocker int `json:"blocker,omitempty"`
}

// String says what r is doing or waiting for. Do not parse it.
func (r PendingRebuild) String() string {
	activity := "is running"
	switch r.State {
	case "waiting":
		activity = "is waiting for a worker, which runs such rebuilds in turn"
	case "no worker":
		activity = "is waiting for a worker, but no process runs this version"
	case "blocked":
		activity = fmt.Sprintf("is waiting for a lock that database process %d holds", r.Blocker)
	}
	return fmt.Sprintf("the rebuild of %s %s", r.Scope, activity)
}

// addRebuilds sets [Status.Rebuilds] in all, which describes builds.
func (p *Projections) addRebuilds(ctx context.Context, builds []versions.Build, all []Status) error {
	pending, err := viewcheck.ListPending(ctx, p.pool, p.schema)
	for i, b := range builds {
		for _, request := range pending {
			if request.Consumer == b.Name && request.Version == b.Version {
				all[i].Rebuilds = append(all[i].Rebuilds, pendingOf(request, b))
			}
		}
	}
	return err
}

func pendingOf(request viewcheck.Pending, b versions.Build) PendingRebuild {
	r := PendingRebuild{Scope: scopeOf(request.Width, request.Name), State: "no worker", Idle: request.Idle, Blocker: request.Blocker}
	switch {
	case request.Blocker != 0:
		r.State = "blocked"
	case request.Running:
		r.State = "running"
	case b.Live:
		r.State = "waiting"
	}
	return r
}

func scopeOf(width, name string) Scope {
	if width == viewcheck.OneStream {
		return Scope{Stream: name}
	}
	return Scope{Tenant: name}
}
