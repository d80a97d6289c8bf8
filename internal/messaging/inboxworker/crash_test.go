package inboxworker

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// crashMessages is the number of messages in a crash test.
const crashMessages = 120

// crashLog returns the expected messages of a scenario, and the two rounds in which the broker delivers them. In "gaps"
// some messages are delayed to the second round. In "skips" one key is blocked at the relay and then redriven. Each
// child process receives all messages again.
func crashLog(scenario string) (want []*logEntry, first, second []*message.Message) {
	p := newPublisher(8)
	p.epoch = uuid.MustParse("0d9f6a0e-7f3c-4a7a-9a53-0f5c6d2f7f10")
	want = p.nextN(crashMessages, func(i int) int { return i * i % 17 })
	for i, m := range want {
		switch {
		case scenario == "gaps" && i%20 == 7:
			second = append(second, m.event())
		case scenario == "skips" && m.key == want[3].key:
			first = append(first, m.skip())
			second = append(second, m.skip(), m.redriven())
		default:
			first = append(first, m.event())
		}
	}
	return want, first, second
}

// runChild runs an inbox over crashLog, in the child process of a crash test.
func runChild(ctx context.Context, c livetest.Worker) error {
	b := newBroker(4)
	_, first, second := crashLog(c.Role)
	b.send(first...)
	b.send(second...)
	run := inbox.Config{Name: "stock", Topic: topic, Partitions: 8, Lease: 300 * time.Millisecond, HoldFor: 5 * time.Millisecond, BatchSize: 7}
	reached := livetest.SignalAt(c.At)
	in, err := newProbed(c.Pool, b, run, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		err := recordMessage(ctx, tx, m)
		reached("handled")
		return err
	}, reached)
	if err != nil {
		return err
	}
	fmt.Println("running")
	return in.Run(ctx)
}

func (fx *fixture) spawn(t *testing.T, scenario, at string) *livetest.Process {
	t.Helper()
	return livetest.Spawn(t, livetest.Child{DB: fx.pool, Role: scenario, At: at})
}

// The process is killed repeatedly at each critical point. The handler's writes and the checkpoint must commit
// together.
func TestCrashAtEveryPoint(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	kills := 3
	if testscale.Factor() < 1 {
		kills = 2
	}
	for _, scenario := range []string{"plain", "gaps", "skips"} {
		for _, point := range []string{"taken", "handled", "applied", "committed"} {
			if scenario != "plain" && point != "applied" && point != "committed" { // the scenarios differ only at these two points
				continue
			}
			t.Run(scenario+" "+point, func(t *testing.T) {
				t.Parallel()
				fx := newFixture(t)
				for kill := range kills {
					n := 1 + 3*kill
					if point == "taken" {
						n = 1
					}
					fx.spawn(t, scenario, fmt.Sprintf("%s:%d:kill", point, n)).Wait()
				}
				defer fx.spawn(t, scenario, "").Kill()
				want, _, _ := crashLog(scenario)
				fx.wantExactly(want)
			})
		}
	}
}

// The worker's connection is repeatedly terminated inside the handler. No message is lost or applied twice.
func TestTerminatedConnections(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t)
	fx.broker.prefetch = 3
	cfg := fx.config()
	cfg.BatchSize = 9
	calls := 0
	end := func(ctx context.Context, tx pgx.Tx) {
		if calls++; calls%40 == 7 {
			_, _ = tx.Exec(ctx, "SELECT pg_terminate_backend(pg_backend_pid())") // always fails, because it ends its own connection
		}
	}
	in := fx.inbox(cfg, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		end(ctx, tx)
		return recordMessage(ctx, tx, m)
	})
	fx.start(in)
	want := fx.pub.nextN(200, func(i int) int { return i % 13 })
	fx.broker.send(events(want)...)
	fx.wantExactly(want)
	fx.waitAcked()
	if calls < len(want)+2 {
		t.Errorf("got only %d handler calls, want retries after terminated connections", calls)
	}
}
