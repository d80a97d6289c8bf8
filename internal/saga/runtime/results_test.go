package runtime

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/worker/service"
)

func TestResultWaitsOnlyWhileItsSagaKeepsCommitting(t *testing.T) {
	for transaction, want := range map[time.Duration]bool{resultTimeout / 2: true, 2 * resultTimeout: false} {
		synctest.Test(t, func(t *testing.T) {
			r := &resultReceiver{Saga: new(Saga), offers: make(chan *resultOffer)}
			r.pool.Store(new(service.Pool))
			received := make(chan bool, 1)
			go func() { received <- r.receive(t.Context(), stage.Result{}) }()
			for range 10 {
				r.began.Store(new(time.Now()))
				time.Sleep(transaction)
			}
			synctest.Wait()
			select {
			case o := <-r.offers:
				o.committed <- true
			default:
			}
			if got := <-received; got != want {
				t.Errorf("behind ten transactions of %v, the result was committed: %v", transaction, got)
			}
		})
	}
}
