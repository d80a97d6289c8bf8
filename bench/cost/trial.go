package cost

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/bench/service"
)

// trial is one round of one deployment. A latency is 0 if the variant does not have it.
type trial struct {
	usage
	readMS, publishedMS, sagaMS float64
	heapMiB                     float64
}

// sagaLatencySQL averages the medians of the three sagas, because one median of them all would show only the middle one.
const sagaLatencySQL = `
SELECT 1000 * avg(median) FROM (
  SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY extract(epoch FROM s.ended_at - e.recorded_at)) AS median
    FROM daybook.sagas s JOIN daybook.events e ON e.id = s.started_by
   WHERE e.recorded_at >= $1 GROUP BY s.saga) medians`

// try measures a stretch of steady traffic. The work that its lead-in has put off stands in for that which it puts off.
func (d *deployment) try(ctx context.Context, p pace) (t trial, err error) {
	if _, err := d.play(pace{rate: p.rate, duration: time.Second}); err != nil {
		return t, err
	}
	start := time.Now()
	var latencies service.Latencies
	t.usage, err = d.meter.measure(ctx, p.commands(), func() (err error) {
		latencies, err = d.play(p)
		return err
	})
	if err != nil {
		return t, err
	}
	t.readMS = percentile(latencies.Seen, 50)
	t.publishedMS = percentile(latencies.Published, 50)
	idle, err := d.settle()
	t.heapMiB = float64(idle.Heap) / (1 << 20)
	if err == nil && d.variant == service.Full {
		err = d.meter.conn.QueryRow(ctx, sagaLatencySQL, start).Scan(&t.sagaMS)
	}
	return t, err
}

func (t trial) String() string {
	line := fmt.Sprintf("%.1f statements, %.2f commits, database %.2f ms, WAL %.2f kB; heap %.1f MiB; with read %.1f ms",
		t.statements, t.commits, t.processorMS, t.walKB, t.heapMiB, t.readMS)
	if t.sagaMS == 0 {
		return line
	}
	return line + fmt.Sprintf(", message %.1f ms, saga %.1f ms", t.publishedMS, t.sagaMS)
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }

// percentile returns milliseconds, or 0 for an empty list.
func percentile(list []time.Duration, p int) float64 {
	if len(list) == 0 {
		return 0
	}
	return milliseconds(slices.Sorted(slices.Values(list))[len(list)*p/100])
}

// mean returns milliseconds.
func mean(list delays) float64 {
	var sum time.Duration
	for _, d := range list {
		sum += d
	}
	return milliseconds(sum) / float64(len(list))
}
