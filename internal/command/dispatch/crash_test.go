package dispatch

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/outbox/commands"
)

// sender sends consecutive numbers from 1 to each till, and records the IDs of its commands.
type sender struct {
	*fixture
	next map[string]int64
	ids  []uuid.UUID
}

func newSender(f *fixture) *sender { return &sender{fixture: f, next: map[string]int64{}} }

func (s *sender) put(till string) {
	s.t.Helper()
	s.next[till]++
	c, err := s.bus.Encode(put{till, s.next[till]}, bus.ReplyTo("replies"))
	if err != nil {
		s.t.Fatal(err)
	}
	if s.next[till]%3 == 0 {
		s.inTx(func(tx pgx.Tx) error { return commands.Enqueue(s.t.Context(), tx, c) })
	} else if _, err := s.queue.Enqueue(s.t.Context(), c); err != nil {
		s.t.Fatal(err)
	}
	s.ids = append(s.ids, c.ID)
}

// wantAllDone waits until all commands have finished. It checks that each took effect once and in order, and got one
// reply.
func (s *sender) wantAllDone() {
	s.t.Helper()
	for finished := 0; finished < len(s.ids); {
		before := finished
		livetest.Eventually(s.t, fmt.Sprintf("more than %d of %d commands finish", before, len(s.ids)), func() bool {
			finished = queryValue[int](s.fixture, "SELECT count(*) FROM daybook.operations WHERE finished_at IS NOT NULL")
			return finished > before
		})
	}
	if n := queryValue[int](s.fixture, "SELECT count(*) FROM daybook.operations WHERE state = 'done'"); n != len(s.ids) {
		s.t.Errorf("%d commands are done, want %d; one is %s", n, len(s.ids),
			queryValue[string](s.fixture, "SELECT state || ' ' || code || ' ' || reason FROM daybook.operations WHERE state <> 'done' LIMIT 1"))
	}
	for till, n := range s.next {
		s.wantNumbers(till, int(n))
	}
	var replies map[uuid.UUID]commands.Reply
	livetest.Eventually(s.t, "every reply is visible to readers", func() bool {
		replies = s.replies("replies")
		return len(replies) == len(s.ids)
	})
	for _, id := range s.ids {
		if replies[id].State != bus.OperationDone {
			s.t.Errorf("the reply to %s is %+v, want state done", id, replies[id])
		}
	}
}

// A dispatcher is killed repeatedly at each probe point. Every command still takes effect once.
func TestDispatcherKilledAtEveryProbe(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	rounds, n := 3, max(testscale.N(1000)/3, 30)
	if testscale.Factor() < 1 {
		rounds = 2
	}
	for _, point := range []string{
		lease.ProbeTaken, atDeciding, atAppended, probePartial, probeRan, probeReplied, consumer.ProbeApplied, consumer.ProbeCommitted,
	} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			s := newSender(f)
			for round := range rounds {
				for i := range n {
					s.put(fmt.Sprint(i % 5))
				}
				visit := 1
				switch point {
				case atDeciding, atAppended:
					visit = 7 + 9*round
				case lease.ProbeTaken, probePartial:
				default:
					visit = 1 + round%2
				}
				f.spawn(t, fmt.Sprintf("%s:%d:kill", point, visit), "300ms 20").Wait()
			}
			began := time.Now()
			f.run(Config{Lease: 300 * time.Millisecond, BatchSize: 20})
			s.wantAllDone()
			t.Logf("%d commands after %d kills, %v", len(s.ids), rounds, time.Since(began))
		})
	}
}

// Two dispatchers run at a time, and the older one is killed at a random moment.
func TestDispatcherKilledAtRandom(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 1))
	f := newFixture(t)
	s := newSender(f)
	var standby *livetest.Process
	for range testscale.N(60) {
		p := standby
		standby = f.spawn(t, "", "200ms 7")
		standby.WaitForLine("running")
		for range 10 {
			s.put(fmt.Sprint(random.IntN(6)))
		}
		<-time.After(time.Duration(random.IntN(150)) * time.Millisecond)
		if p != nil {
			p.Kill()
			p.Wait()
		}
	}
	s.wantAllDone()
	standby.Kill()
	standby.Wait()
}

// A dispatcher freezes before it commits its results, and another takes over. When the frozen one resumes, it has no
// effect and sends no reply.
func TestFrozenDispatcherIsFenced(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, point := range []string{atDeciding, probeRan, probeReplied} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			const lease = 500 * time.Millisecond
			f := newFixture(t)
			s := newSender(f)
			for i := range 20 {
				s.put(fmt.Sprint(i % 3))
			}
			frozen := f.spawn(t, point+":1:stop", lease.String()+" 50")
			frozen.WaitForLine("at " + point)
			if point == probeReplied { // the frozen process has an open transaction; end it as the server would
				f.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction'")
			}
			livetest.WantLeasesEndWithin(t, f.pool, lease)
			f.run(Config{Lease: time.Hour}) // the takeover depends only on the frozen dispatcher's lease
			s.wantAllDone()
			epoch := queryValue[int64](f, "SELECT epoch FROM daybook.segments WHERE consumer = 'commands'")
			frozen.Resume()
			frozen.WaitForLine("awake")
			frozen.WaitForLine("consumer standby")
			s.put("0")
			s.wantAllDone()
			if now := queryValue[int64](f, "SELECT epoch FROM daybook.segments WHERE consumer = 'commands'"); now != epoch {
				t.Errorf("epoch is %d, was %d: the frozen process took over again", now, epoch)
			}
		})
	}
}
