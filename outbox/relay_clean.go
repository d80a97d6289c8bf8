package outbox

import (
	"context"

	"github.com/daybook-go/daybook/internal/worker/service"
)

// clean runs outbox cleanup periodically until ctx ends. The first run is immediate, so that a short-lived relay cleans
// too.
func (r *Relay) clean(ctx context.Context) {
	service.Periodic{
		Every: r.cfg.CleanEvery, Logger: r.log, Do: r.cleanOnce,
		Failed: "relay cannot clean the outbox, which grows until it can", Recovered: "relay cleans the outbox again",
	}.Run(ctx)
}

// cleanOnce runs cleanup and logs each subscriber that it declared lost.
func (r *Relay) cleanOnce(ctx context.Context) error {
	report, err := r.rows.Clean(ctx, r.cfg.Retention)
	for _, l := range report.Lost {
		r.log.Warn("subscriber is lost: it was behind for longer than the retention, so the outbox no longer retains its messages",
			"topic", l.Topic, "group", l.Group, "consumer", l.Consumer, "version", l.Version, "floor", l.Floor, "oldest", l.Oldest)
	}
	return err
}
