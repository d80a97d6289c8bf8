package versions

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Deployed lists the projection versions that a program has registered, all in one store.
type Deployed []registry.Ref

// Builds lists the stored versions of the registered projections.
func (d Deployed) Builds(ctx context.Context, db pgsql.DB, store string) ([]Build, error) {
	if len(d) == 0 {
		return nil, nil
	}
	names := make([]string, len(d))
	for i, ref := range d {
		names[i] = ref.Name
	}
	return List(ctx, db, store, names...)
}

// Health returns one entry per projection that is unreadable or is being rebuilt by any process.
//
// A process is not ready until it could read all projections once, which Health notes in served. Traffic thus stays on
// the old replicas, whatever holds up a new version. Only a retired version that runs again is exempt, so that a
// rollback can finish although its code cannot read the newest events.
func (d Deployed) Health(ctx context.Context, db pgsql.DB, store string, latency *pgsql.Latency, served *atomic.Bool) (parts []eventstore.Health) {
	ctx, cancel := latency.WithTimeout(ctx, time.Second) // a busy pool must not use up the probe's time
	defer cancel()
	builds, err := d.Builds(ctx, db, store)
	if err != nil {
		return []eventstore.Health{{Component: "read models", Ready: served.Load(), State: "degraded", Reason: err.Error()}}
	}
	readsAll := true
	for _, ref := range d {
		named := Named(builds, ref.Name)
		own, _ := Find(named, ref.Version)
		h := Health(named, ref.Version)
		if !isReadable(named, ref.Version) {
			readsAll = false
			h.Ready = h.Ready && (served.Load() || own.Role == Retired && own.Live)
		}
		if h.State != "running" {
			h.Component = fmt.Sprintf("read model %s v%d", ref.Name, ref.Version)
			parts = append(parts, h)
		}
	}
	if readsAll {
		served.Store(true)
	}
	return parts
}
