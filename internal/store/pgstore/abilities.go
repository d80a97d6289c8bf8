package pgstore

import (
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/chain"
	"github.com/daybook-go/daybook/internal/worker/staging"
)

var _ staging.Outbox = (*Outbox)(nil)

// newAbilities decides whether appends can share transactions. A hook of the application's pool may expect
// the context of a single caller.
func (s *Store) newAbilities(pool *pgxpool.Pool) *ability.Set {
	set := ability.New[*Snapshots](s)
	s.handle = set.Handle(s.KeyHolders)
	set.ReadTagged = s.ReadTagged
	set.Tenant = s.Tenant
	set.Erasures = s.erasures
	set.TaggedHead = s.taggedHead
	set.ChainTable = func() *chain.Table { return s.chains }
	set.AwaitFinal = s.awaitFinal
	set.AwaitKey = s.awaitKey
	if s.cfg.DisableGroupCommit {
		set.Unshared = append(set.Unshared, ability.Reason{Cause: "the store has DisableGroupCommit", Remedy: "remove that setting"})
	}
	if s.cfg.hookNeedsCaller(pool) {
		set.Unshared = append(set.Unshared, ability.Reason{
			Cause:  "the pool has a PrepareConn or BeforeAcquire hook, which may depend on the caller",
			Remedy: "if the hook does the same for every caller, set PoolHookIgnoresCaller in Config.Store",
		})
	}
	return set
}
