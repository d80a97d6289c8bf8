package logtail

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestFailingFetchesOfCommitsBecomeRare(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		relay := l.relay(t)
		var tried []int
		for read := range 200 {
			l.ReadCommits = func(context.Context, int64) (Commit, bool) {
				tried = append(tried, read)
				return Commit{}, false
			}
			l.Announce(Hint{Unknown: true})
			l.fromMemory(t, relay, 0)
		}
		if want := []int{0, 1, 3, 7, 15, 31, 63, 127, 191}; !slices.Equal(tried, want) {
			t.Errorf("the reads %v have asked for commits, want %v", tried, want)
		}
	})
}

func TestHungFetchOfCommitsDelaysAnotherReaderOnce(t *testing.T) {
	withPacedLog(t, func(t *testing.T, l *pacedLog) {
		hung, other := l.relay(t), l.relay(t)
		l.ReadCommits = func(ctx context.Context, _ int64) (Commit, bool) {
			if ctx == hung {
				<-ctx.Done()
			}
			return Commit{}, false
		}
		l.Announce(Hint{Unknown: true})
		go l.fromMemory(t, hung, 0)
		synctest.Wait()
		start := time.Now()
		for range 5 {
			l.fromMemory(t, other, 0)
		}
		if waited := time.Since(start); waited != fetchTimeout {
			t.Errorf("five reads took %s, want %s", waited, fetchTimeout)
		}
	})
}
