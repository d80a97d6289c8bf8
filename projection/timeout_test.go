package projection

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A hung handler or fold blocks neither other partition keys nor other projections. Health reports it.
func TestHungHandlersDoNotBlockOtherKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	unblock := make(chan struct{})
	release := sync.OnceFunc(func() { close(unblock) })
	defer release()
	p := loggingProjection("hangs", func(_ context.Context, _ pgx.Tx, e Event[added]) error {
		if e.Payload.N == 666 {
			<-unblock
		}
		return nil
	})
	v := counts("hangs_too")
	v.Folds = append(v.Folds, On(func(e Event[added]) string { return e.Stream.ID }, func(s count, e Event[added]) count {
		if e.Payload.N == 666 {
			<-unblock
		}
		return s
	}))
	w := newFixture(t, p, v)
	var last eventstore.Token
	for i := range 20 {
		if i == 10 {
			w.append("bad", added{666})
		}
		last = w.append("s", added{int64(i)})
	}
	r := w.runner(Config{Timeout: time.Second}, p, v)
	w.start(r)
	w.wait(last, p, v)
	if got := len(loggedValues(w, "hangs")); got != 20 {
		t.Errorf("got %d applied events, want 20", got)
	}
	livetest.Eventually(t, "Health reports both hangs", func() bool {
		h := r.Health(t.Context())
		return h.Ready && strings.Contains(h.Reason, "handlers ignore the end of their context and still run") &&
			strings.Contains(h.Parts[0].Reason, `"test.added" at position`) && strings.Contains(h.Parts[1].Reason, `"test.added" at position`)
	})
	release()
	livetest.Eventually(t, "both handlers return", func() bool { return r.Health(t.Context()).Reason == "" })
}
