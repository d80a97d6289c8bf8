package outbox

import (
	"context"

	"github.com/daybook-go/daybook/internal/worker/service"
)

// clean works beside the publishing until ctx ends, from the beginning on: a relay that never runs for long cleans too.
// What it cannot do now it does the next time.
func (r *Relay) clean(ctx context.Context) {
	service.Periodic{
		Every: r.cfg.CleanEvery, Logger: r.log, Do: r.cleanOnce,
		Failed: "relay cannot clean the outbox, which grows until it can", Recovered: "relay cleans the outbox again",
	}.Run(ctx)
}

// cleanOnce names in the log whom the cleaning has declared lost.
func (r *Relay) cleanOnce(ctx context.Context) error {
	report, err := r.rows.Clean(ctx, r.cfg.Retention)
	for _, l := range report.Lost {
		r.log.Warn("a subscriber was behind for longer than the retention and is lost: the outbox no longer waits for it",
			"topic", l.Topic, "group", l.Group, "consumer", l.Consumer, "version", l.Version, "floor", l.Floor, "oldest", l.Oldest)
	}
	return err
}
