package runtime

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
)

func TestRepliesPauseOnlyWhileTheyAdvanceNothing(t *testing.T) {
	t.Parallel()
	sg := new(Saga)
	for i, batch := range []struct {
		replies, entries, sends int
		want                    time.Duration
	}{
		{replies: pauseAfterReplies - 1},
		{replies: 1, want: replyPause},
		{replies: 100, entries: 1},
		{replies: 1},
		{replies: 100, want: replyPause},
		{replies: 100, sends: 1},
	} {
		p := &replyPlan{txn: sg.newTxn(), replies: make([]flow.Reply, batch.replies)}
		p.changed, p.sends = []*instance{{history: make([]flow.Entry, batch.entries)}}, make([]store.Command, batch.sends)
		p.Committed()
		if got := (replyApplier{sg: sg}).Pause(); got != batch.want {
			t.Errorf("batch %d: got a pause of %v, want %v", i, got, batch.want)
		}
	}
}
