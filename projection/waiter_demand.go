package projection

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

// slowUnaskedWait is the time after which a wait that cannot send demands is logged.
const slowUnaskedWait = 100 * time.Millisecond

// loggedUnasked holds the names of the projections for which such a wait has been logged.
var loggedUnasked sync.Map

// askElsewhere asks the workers in other processes for the token. It reports whether it has sent a demand.
func (q *tokenWait) askElsewhere(ctx context.Context, asker *demand.Asker, behind *laggard, waited time.Duration) bool {
	names := q.elsewhere()
	mayRest := !behind.idle && !behind.standby && slices.Contains(names, behind.name)
	if mayRest && waited >= slowUnaskedWait && asker.NeedsStore() {
		if _, logged := loggedUnasked.LoadOrStore(behind.name, true); !logged {
			slog.WarnContext(ctx, "projection: a wait for a token inside a transaction cannot ask for progress, and can take a second longer",
				"projection", behind.name, "remedy", "wait on the pool before you begin the transaction, or run an App in this process")
		}
	}
	return len(names) > 0 && asker.Reach(ctx, q.want, names...)
}

// elsewhere returns the projections whose workers checkLocal cannot ask.
func (q *tokenWait) elsewhere() (names []string) {
	for _, ref := range q.refs {
		if _, moved := consumer.ReachedBy(ref, q.token.Epoch()); moved == nil {
			names = append(names, ref.Name)
		}
	}
	return names
}
