package runtime

import (
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// announcement is what a transaction tells a dispatcher in this process after its commit.
type announcement struct {
	at     time.Time   // before the commit
	passOn func() bool // see [staging.ReadBack]; may be nil
}

// prepareAnnouncement queues on b what [txn.announce] needs. Call it after the commands are enqueued.
func (t *txn) prepareAnnouncement(b *pgx.Batch) {
	t.sent.at = time.Now()
	// The events of local steps lie before the commands, so the dispatcher has to read the log anyway.
	if t.executor.ReadBack == nil || len(t.sends) == 0 || t.counts[Local] > 0 {
		return
	}
	ids := make([]uuid.UUID, len(t.sends))
	for n, c := range t.sends {
		ids[n] = c.ID
	}
	t.sent.passOn = t.executor.ReadBack(b, ids)
}

// announce tells the dispatcher about the committed commands.
func (t *txn) announce() {
	if t.changes.AllNew {
		for _, c := range t.sends {
			if sent := t.executor.Route(c.Type).Sent; sent != nil && !c.Again && !c.Closed && c.Undoes == uuid.Nil {
				sent.Add(c.ID, t.sent.at)
			}
		}
	}
	if t.sent.passOn == nil || !t.sent.passOn() {
		t.cfg.Wake()
	}
}
