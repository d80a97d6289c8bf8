package dispatch

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/commands"
)

// BenchmarkLatency measures the time from enqueuing a command until its watcher sees the result.
func BenchmarkLatency(b *testing.B) {
	f := newFixture(b)
	f.run(Config{})
	f.awaitState(f.send(add{"warm", 1}), bus.OperationDone)
	for n := 0; b.Loop(); n++ {
		f.awaitState(f.send(add{fmt.Sprint(n % 100), int64(n + 1)}), bus.OperationDone)
	}
}

// BenchmarkBacklog measures the throughput for a backlog of 1,000 commands to 100 aggregates.
func BenchmarkBacklog(b *testing.B) {
	f := newFixture(b)
	const size = 1000
	sent := 0
	for b.Loop() {
		b.StopTimer()
		f.inTx(func(tx pgx.Tx) error {
			for range size {
				sent++
				c, err := f.bus.Encode(add{fmt.Sprint(sent % 100), int64(sent)})
				if err != nil {
					return err
				}
				if err := commands.Enqueue(context.Background(), tx, c); err != nil {
					return err
				}
			}
			return nil
		})
		d := f.dispatcher(nil, Config{})
		b.StartTimer()
		stop := f.start(d)
		livetest.Eventually(b, "all commands finish", func() bool { return queryValue[int](f, "SELECT count(*) FROM daybook.operations") == sent })
		b.StopTimer()
		if err := stop(); err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
	}
	b.ReportMetric(float64(sent)/b.Elapsed().Seconds(), "commands/s")
}
