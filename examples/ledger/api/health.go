package api

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
)

// readyTimeout limits the database check behind /readyz.
const readyTimeout = 2 * time.Second

// readyCacheTTL is how long the result of a check is reused. /readyz bypasses admission control, so it must not query
// the database for every request.
const readyCacheTTL = time.Second

// readinessCache holds the result of the last health check.
type readinessCache struct {
	mu        sync.Mutex
	health    eventstore.Health
	checkedAt time.Time
}

// check returns the store's health, from the cache if possible, and reports whether the state has changed. Concurrent
// calls are serialized.
func (r *readinessCache) check(ctx context.Context, store Store) (h eventstore.Health, changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.checkedAt.IsZero() && time.Since(r.checkedAt) < readyCacheTTL {
		return r.health, false
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), readyTimeout)
	defer cancel()
	before := r.health.State
	r.health, r.checkedAt = store.Health(ctx), time.Now()
	return r.health, r.health.State != before
}

type healthResponse struct {
	Ready bool   `json:"ready"`
	State string `json:"state"`
}

func (a *API) serveLiveness(w http.ResponseWriter, _ *http.Request) error {
	return commandhttp.WriteJSON(w, http.StatusOK, healthResponse{Ready: true, State: "alive"})
}

// serveReadiness reports the store's health. The reason for a failure is only logged, because it may name servers and
// roles.
func (a *API) serveReadiness(w http.ResponseWriter, r *http.Request) error {
	h, changed := a.ready.check(r.Context(), a.store)
	status, level, text := http.StatusOK, slog.LevelInfo, "ready"
	if !h.Ready {
		status, level, text = http.StatusServiceUnavailable, slog.LevelWarn, "not ready"
	}
	if changed {
		a.log.Log(r.Context(), level, text, "state", h.State, "reason", h.Reason)
	}
	return commandhttp.WriteJSON(w, status, healthResponse{Ready: h.Ready, State: h.State})
}
