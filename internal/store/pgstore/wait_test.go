package pgstore

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// Wait returns immediately after a wake-up that came too late for the last read of the safe head. There may be no
// further wake-up for a long time.
func TestWaitMissesNoWakeUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &Store{sql: newStatements("daybook")}
		readHead := func(head int64, meanwhile func()) {
			got := headReading{highest: &head, safe: &head}
			s.queueHead(newPipeline(), 0, &got)
			meanwhile()
			s.recordHead(got, 0)
		}
		wait := func(name string, after int64, want time.Duration) {
			began := time.Now()
			if err := s.Log().Wait(t.Context(), eventstore.PositionAt(after)); err != nil || time.Since(began) != want {
				t.Errorf("%s: waited %v, want %v; error %v", name, time.Since(began), want, err)
			}
		}
		readHead(7, s.Wake)
		wait("wake-up during the read", 7, 0)
		wait("position beyond the head", 8, pollMin)
		readHead(7, func() {})
		wait("no wake-up since the read", 7, pollMin)
		time.AfterFunc(time.Millisecond, func() { readHead(8, func() {}) })
		wait("another reader finds an event", 7, time.Millisecond)
		time.AfterFunc(time.Millisecond, s.Wake)
		wait("wake-up during the wait", 8, time.Millisecond)
	})
}

// A reader that is never woken polls at least once a second, however long it has been idle.
func TestIdleReadersPollEverySecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := new(Store)
		for name, wait := range map[string]func(context.Context, eventstore.Position) error{"log": s.Log().Wait, "outbox": s.Outbox().Wait} {
			for i := range 100 {
				began := time.Now()
				if err := wait(t.Context(), eventstore.Position{}); err != nil || time.Since(began) > time.Second {
					t.Fatalf("%s: wait %d took %v, want at most 1s; error %v", name, i, time.Since(began), err)
				}
			}
		}
	})
}
