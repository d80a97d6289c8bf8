package registry

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// NeedsNewerCode is the owner name of a segment whose last worker could not read the next event. Like [RetiredBy], the
// mark is an expired lease that the next worker replaces.
const NeedsNewerCode = "waiting for a process with newer code"

// ReleaseOutdated releases the lease and leaves the mark [NeedsNewerCode]. It backdates the release by waited, so that
// the worker's repeated attempts do not reset the segment's time without a worker.
func (l Lease) ReleaseOutdated(ctx context.Context, db pgsql.DB, waited time.Duration) error {
	return l.exec(ctx, db, `
UPDATE {schema}.segments SET owner = $5, epoch = epoch + 1, expires_at = clock_timestamp() - make_interval(secs => $6)
 WHERE consumer = $1 AND version = $2 AND segment = $3 AND epoch = $4`, l.Segment, l.Epoch, NeedsNewerCode, waited.Seconds())
}
