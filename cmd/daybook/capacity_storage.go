package main

import (
	"fmt"
	"io"
	"math/big"
	"time"

	"github.com/spf13/cobra"
)

const storageAssumptions = `Assumes a steady rate, no compression, and that --bytes includes row and index
overhead. Write-ahead log, backups and read models are extra. Events do not
expire, so the log keeps growing after --days. 1 MB is 1,000,000 bytes.`

// maxStoredBytes keeps sizes within an int64.
const maxStoredBytes = 1e18

type storageEstimate struct {
	BytesPerDay float64 `json:"bytes_per_day"`
	StoredBytes int64   `json:"stored_bytes"`
	WriteRate   float64 `json:"write_bytes_per_second"`
	ReadRate    float64 `json:"read_bytes_per_second"`
	// Both times are nil without --replay-mbps. CatchUpSeconds is also nil if a replay never catches up.
	ReplaySeconds  *int64 `json:"replay_seconds"`
	CatchUpSeconds *int64 `json:"catch_up_seconds"`
}

func planStorageCommand(s *settings) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "storage --rate N --bytes N --days N",
		Short: "Estimate disk space, read traffic and replay time",
		Long: `Sizes the event log or a broker's topic.

  written  = rate × bytes
  stored   = written × days × replicas
  read     = written × groups
  replay   = written × days ÷ replay speed
  catch-up = written × days ÷ (replay speed − written); "never" is null in JSON

` + storageAssumptions,
		Example: "  daybook plan storage --rate 20000 --bytes 1000 --days 7 --replicas 3 --groups 6 --replay-mbps 200",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			e, err := estimateStorage(&quantities{cmd: cmd})
			return printResult(s, e, err, printStorageEstimate)
		},
	}
	cmd.Flags().String("rate", "", "`N` events are written per second (required)")
	cmd.Flags().String("bytes", "", "a stored event takes `N` bytes on average (required)")
	cmd.Flags().String("days", "", "`N` days of events are stored (required)")
	cmd.Flags().String("replicas", "1", "`N` copies are stored, including the primary")
	cmd.Flags().String("groups", "1", "`N` consumer groups each read every event")
	cmd.Flags().String("replay-mbps", "", "a replay reads `N` megabytes (not megabits) per second")
	s.addOutputFlag(cmd)
	return cmd
}

func estimateStorage(q *quantities) (e storageEstimate, err error) {
	rate, size, days := q.positive("rate"), q.positive("bytes"), q.positive("days")
	replicas, groups, megabytes := q.integer("replicas", 1), q.count("groups"), q.optional("replay-mbps", q.positive)
	if q.err != nil {
		return e, q.err
	}
	written := multiply(rate, size)
	daily := multiply(written, big.NewRat(24*60*60, 1))
	oneCopy := multiply(daily, days)
	stored := multiply(oneCopy, replicas)
	if toFloat(stored) > maxStoredBytes {
		return e, fmt.Errorf("--rate %s, --bytes %s, --days %s and --replicas %s need more than 1,000 PB: check their units",
			q.text("rate"), q.text("bytes"), q.text("days"), q.text("replicas"))
	}
	e = storageEstimate{BytesPerDay: toFloat(daily), StoredBytes: roundUp(stored), WriteRate: toFloat(written), ReadRate: toFloat(multiply(written, groups))}
	if megabytes == nil {
		return e, nil
	}
	speed := multiply(megabytes, big.NewRat(1e6, 1))
	if e.ReplaySeconds, err = drainSeconds(roundUp(oneCopy), speed, new(big.Rat)); err == nil {
		e.CatchUpSeconds, err = drainSeconds(roundUp(oneCopy), speed, written)
	}
	if err != nil {
		return e, fmt.Errorf("--replay-mbps %s %w: give a higher speed, in megabytes per second", q.text("replay-mbps"), err)
	}
	return e, nil
}

func printStorageEstimate(out io.Writer, e storageEstimate, _ time.Time) error {
	printf(out, "Written   %s a day (%s/s)\n", formatBytes(e.BytesPerDay), formatBytes(e.WriteRate))
	printf(out, "Stored    %s in all copies\n", formatBytes(float64(e.StoredBytes)))
	printf(out, "Read      %s/s by all groups\n", formatBytes(e.ReadRate))
	if e.ReplaySeconds != nil {
		catchUp := "never: a replay must be faster than the writes"
		if e.CatchUpSeconds != nil {
			catchUp = formatSeconds(*e.CatchUpSeconds) + " while writes continue"
		}
		printf(out, "Replay    %s for one copy\nCatch-up  %s\n", formatSeconds(*e.ReplaySeconds), catchUp)
	}
	return printVerbatim(out, "\n"+storageAssumptions+"\n")
}

func formatBytes(n float64) string {
	units := []string{"B", "kB", "MB", "GB", "TB", "PB"}
	for n >= 999.5 && len(units) > 1 {
		n, units = n/1000, units[1:]
	}
	return formatNumber(n) + " " + units[0]
}
