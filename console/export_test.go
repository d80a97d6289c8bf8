package console

import (
	"context"
	"net/http"

	"github.com/jackc/pgx/v5/pgxpool"
)

const MaxRequests = maxRequests

// Probe is an action that a test defines. Its route is "probe".
type Probe struct {
	State func() string
	Run   func(ctx context.Context, pool *pgxpool.Pool, user, reason string) error
}

type probeKey struct{}

func (p Probe) In(c *Console) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), probeKey{}, p)))
	})
}

func init() {
	routes["probe"] = route{action: func(ctx context.Context, r *request) (action, error) {
		p := ctx.Value(probeKey{}).(Probe)
		a := action{Title: "Probe?", Button: "Probe", Back: link("schedules"), Run: func(ctx context.Context, reason string) (string, error) {
			return "Probed: " + reason, p.Run(ctx, r.pool, r.user.Name, reason)
		}}
		if p.State != nil {
			a.State = p.State()
		}
		return a, nil
	}}
}

// Routes maps each route to whether it is an action.
func Routes() map[string]bool {
	all := map[string]bool{}
	for name, r := range routes {
		all[name] = r.action != nil
	}
	return all
}
