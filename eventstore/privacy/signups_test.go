package privacy_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestConcurrentSignUpsShareStatementsButNotErrors(t *testing.T) {
	t.Parallel()
	const signUps = 100
	f := newFixture(t)
	f.add(events, ann)
	f.forget("bob")
	livetest.Exec(t, f.pool, `UPDATE daybook.subject_keys SET wrapped = 'damaged' WHERE subject = 'ann'`)
	cfg := f.pool.Config()
	loads := new(keyLoads)
	cfg.ConnConfig.Tracer = loads
	f.pool = livetest.Connect(t, cfg)
	f.restart()

	writes := map[eventstore.StreamID]Registered{}
	var all sync.WaitGroup
	signUp := func(id string, payload Registered, want error) {
		w := write(events, payload)
		w.Stream = eventstore.NewStreamID("customer", id)
		if want == nil {
			writes[w.Stream] = payload
		}
		all.Go(func() {
			if _, err := f.store.Append(t.Context(), w); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", id, err, want)
			}
		})
	}
	for n := range signUps {
		signUp(fmt.Sprint(n), customer(n/2), nil) // two calls offer a key for each subject
		if n == signUps/2 {
			signUp("damaged", ann, privacy.ErrTampered)
			signUp("forgotten", bob, privacy.ErrForgotten)
		}
	}
	all.Wait()

	if n := loads.Load(); n >= signUps {
		t.Errorf("got %d loads of keys for %d sign-ups, want fewer", n, signUps)
	}
	if !livetest.QueryValue[bool](t, f.pool, `SELECT wrapped IS NULL FROM daybook.subject_keys WHERE subject = 'bob'`) {
		t.Error("a forgotten subject has a key again")
	}
	f.restart()
	for id, want := range writes {
		for e, err := range f.store.ReadStream(t.Context(), id, eventstore.Range{}) {
			f.wantDecoded(events, must(e, err), want)
		}
	}
}
