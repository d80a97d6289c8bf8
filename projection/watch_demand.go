package projection

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

// watchAttention is how long a view keeps its quick pace after a demand of its watchers. They repeat it each second.
const watchAttention = 3 * time.Second

// attend makes the view's workers commit without resting, in whichever process they run. Call it after each read.
func (s *watchSource) attend(ctx context.Context) {
	ref := s.view.ConsumerRef()
	if s.inline && s.version == ref.Version {
		return
	}
	if s.asker == nil {
		// The epoch lets a Store of this process carry the demands, which the pool cannot if it leads to a standby.
		asker := &demand.Asker{DB: s.pool, Schema: ref.Store}
		err := s.pool.QueryRow(ctx, pgsql.Expand("SELECT "+eventlog.EpochSQL, ref.Store)).Scan(&asker.Epoch)
		if err != nil && !pgsql.Is(err, pgsql.InsufficientPrivilege) && !pgsql.IsMissing(err) {
			return
		}
		s.asker = asker
	}
	s.asker.Attend(ctx, watchAttention, ref.Name)
}
