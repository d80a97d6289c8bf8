package instrument

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// App describes an open daybook.App. Calls that are not given an App, such as a token wait, use it to find their
// telemetry.
type App struct {
	// Hooks is nil if the App has no telemetry.
	Hooks *Hooks
	// Bus is the App's *bus.Bus, and Pool the *pgxpool.Pool that it was created with.
	Bus, Pool any
	// Store is the server, database and schema of the App's store.
	Store string
	// Schema is the schema of that store, and Tally the App's *report.Tally.
	Schema string
	Tally  any
	// Epoch returns that of the store, or uuid.Nil before the store is open.
	Epoch func() uuid.UUID
	// Partitions and HeadToken are those of the store. Partitions returns 0 before the store is open.
	Partitions func() int
	HeadToken  func(context.Context) (eventstore.Token, error)
	// Logger and Accept are those of the App's Config, for the findings of an API on its bus.
	Logger *slog.Logger
	Accept []string
}

// registry holds the open Apps of the process. Writers replace the slice, so readers can use it without the lock.
var registry struct {
	sync.RWMutex
	apps []*App
}

func openApps() []*App {
	registry.RLock()
	defer registry.RUnlock()
	return registry.apps
}

// Register adds a to the open Apps. A second call does nothing.
func (a *App) Register() {
	registry.Lock()
	defer registry.Unlock()
	if !slices.Contains(registry.apps, a) {
		registry.apps = append(slices.Clip(registry.apps), a)
	}
}

// Unregister removes a from the open Apps.
func (a *App) Unregister() {
	registry.Lock()
	defer registry.Unlock()
	registry.apps = filter(registry.apps, func(other *App) bool { return other != a })
}

// Current returns the hooks of the App that ctx belongs to, or else those of the only open App. It returns nil if
// several Apps are open and ctx belongs to none.
func Current(ctx context.Context) *Hooks {
	if env, ok := EnvFrom(ctx); ok {
		return env.Hooks
	}
	if apps := openApps(); len(apps) == 1 {
		return apps[0].Hooks
	}
	return nil
}

// ForBus returns a context in which [Current] finds the App that owns bus. It returns ctx if no App owns bus.
func ForBus(ctx context.Context, bus any) context.Context {
	if a := OfBus(bus); a != nil && a.Hooks != Current(ctx) {
		env, _ := EnvFrom(ctx)
		env.Hooks = a.Hooks
		return WithEnv(ctx, env)
	}
	return ctx
}

// OfBus returns the open App that owns bus, or nil.
func OfBus(bus any) *App {
	return newest(openApps(), func(a *App) bool { return a.Bus == bus })
}

// OfStore returns the hooks of the App that owns the store behind db. If several Apps share the store, it prefers the
// App that was created with the pool db, then the App that ctx belongs to, then the newest App with telemetry. If no
// App owns the store, the result is that of [Current].
//
// locate returns the store in the format of App.Store. It is called only if several Apps are open and one has
// telemetry.
func OfStore(ctx context.Context, db any, locate func() string) *Hooks {
	apps := openApps()
	hasHooks := func(a *App) bool { return a.Hooks != nil }
	if len(apps) < 2 || !slices.ContainsFunc(apps, hasHooks) {
		return Current(ctx)
	}
	store := locate()
	owners := filter(apps, func(a *App) bool { return a.Store == store })
	if samePool := filter(owners, func(a *App) bool { return a.Pool == db }); len(samePool) > 0 {
		owners = samePool
	}
	current := Current(ctx)
	if len(owners) == 0 {
		return current
	}
	var newest *Hooks
	for _, a := range filter(owners, hasHooks) {
		if newest = a.Hooks; newest == current {
			break
		}
	}
	return newest
}

// Owner returns the newest open App whose store is in a schema of db, or nil. It prefers an App that was created with the
// pool db, and then one on the same server. Otherwise db is taken to lead to a standby or through a pooler, and only the
// name of the database must match. locate is as for [OfStore].
func Owner(db any, schema string, locate func() string) *App {
	apps := openApps()
	if a := newest(apps, func(a *App) bool { return a.Pool == db && a.Schema == schema }); a != nil || len(apps) == 0 {
		return a
	}
	store := locate()
	if a := newest(apps, func(a *App) bool { return a.Store == store }); a != nil || store == "" {
		return a
	}
	_, database, _ := strings.Cut(store, `/"`)
	return newest(apps, func(a *App) bool { return strings.HasSuffix(a.Store, `/"`+database) })
}

func newest(apps []*App, matches func(*App) bool) *App {
	for _, a := range slices.Backward(apps) {
		if matches(a) {
			return a
		}
	}
	return nil
}

func filter(apps []*App, keep func(*App) bool) []*App {
	return slices.DeleteFunc(slices.Clone(apps), func(a *App) bool { return !keep(a) })
}
