package ledger

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Partitions compares the server's processor time for a transfer and its token read, in stores of 1,000 and of 3 table
// partitions. The accounts were opened in the oldest one.
func Partitions(ctx context.Context, rig Rig) (_ []Result, err error) {
	// The first load of an account probes every table partition, so the warm-up can afford only a few.
	work := load{Callers: 1, Accounts: 10, Read: true, Duration: rig.Slot * 3 / 4}
	var sides []Side
	var audits []func() error
	for _, partitions := range []int{1000, 3} {
		pool, openErr := agedDatabase(ctx, rig, partitions)
		if openErr != nil {
			return nil, openErr
		}
		bank := newBank(pool, Choice{})
		stop := bank.start(ctx)
		defer func() { err = errors.Join(err, stop()) }()
		c := newContestant(ctx, fmt.Sprintf("(%d partitions)", partitions), bank.sendUntilCurrent)
		for len(c.total.Latencies) < 10*work.Accounts {
			if err := c.warmUp(work); err != nil {
				return nil, err
			}
		}
		sides = append(sides, Side{c.name, func() (float64, error) { return c.serverMicros(ctx, pool, work) }})
		audits = append(audits, func() error { return bank.audit(ctx, c.total) })
	}
	times, err := rig.Compare("server µs per command and read", sides...)
	if err != nil {
		return nil, err
	}
	return []Result{{
		Name: "database time of a command and its read, 1,000 table partitions", Against: "3 table partitions",
		Bound: 1.2, AtMost: true, Rounds: ratios(times[0], times[1]),
	}}, errors.Join(audits[0](), audits[1]())
}

// agedDatabase returns a store with accounts, whose log continues in the third-last of its table partitions.
func agedDatabase(ctx context.Context, rig Rig, partitions int) (*pgxpool.Pool, error) {
	pool, err := rig.Database()
	if err != nil {
		return nil, err
	}
	_, stop, err := openBank(ctx, pool, Choice{})
	if err != nil {
		return nil, err
	}
	if err := stop(); err != nil {
		return nil, err
	}
	_, err = pool.Exec(ctx, fmt.Sprintf(ageSQL, partitions))
	return pool, err
}

// ageSQL commits after each table partition, because one transaction could not hold all their locks. All but the
// last three are small, because readers scan unused positions too.
const ageSQL = `
DO $$
DECLARE
  size bigint := (SELECT range_size FROM daybook.store);
  top  bigint;
BEGIN
  FOR missing IN REVERSE %d - (SELECT count(*) FROM daybook.ranges) .. 1 LOOP
    top := (SELECT max(next_position) FROM daybook.ranges);
    CALL daybook.add_range(top, top + CASE WHEN missing > 3 THEN 100 ELSE size END);
    COMMIT;
  END LOOP;
  PERFORM setval('daybook.log_position', greatest(nextval('daybook.log_position'),
    (SELECT first_position FROM daybook.ranges ORDER BY 1 DESC OFFSET 2 LIMIT 1)));
END $$`

// serverMicros runs a round, and returns the processor time of the database's sessions per transfer.
func (c *contestant) serverMicros(ctx context.Context, pool *pgxpool.Pool, work load) (float64, error) {
	earlier := len(c.total.Latencies)
	before, err := sessionTimes(ctx, pool)
	if err != nil {
		return 0, err
	}
	if _, err := c.round(work); err != nil {
		return 0, err
	}
	after, err := sessionTimes(ctx, pool)
	var spent time.Duration
	for pid, total := range after {
		spent += total - before[pid]
	}
	return float64(spent.Microseconds()) / float64(len(c.total.Latencies)-earlier), err
}

// sessionTimes returns the processor time of each session of the database. It asks the operating system, because the
// times in pg_stat_statements leave out the locks that a prepared statement takes on each table partition.
func sessionTimes(ctx context.Context, pool *pgxpool.Pool) (map[int]time.Duration, error) {
	const (
		tick      = 10 * time.Millisecond
		userField = 13 // of /proc/PID/stat; the system time follows
	)
	rows, _ := pool.Query(ctx, "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'")
	pids, err := pgx.CollectRows(rows, pgx.RowTo[int])
	if err != nil {
		return nil, err
	}
	times := map[int]time.Duration{}
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil || !strings.Contains(string(stat), "(postgres)") {
			continue // the session has ended
		}
		fields := strings.Fields(string(stat))
		var user, system int64
		if _, err := fmt.Sscan(strings.Join(fields[userField:], " "), &user, &system); err != nil {
			return nil, fmt.Errorf("read the processor time of session %d: %w", pid, err)
		}
		times[pid] = time.Duration(user+system) * tick
	}
	if len(times) == 0 {
		return nil, errors.New("the server's processes are not in /proc: use Linux and an installed PostgreSQL")
	}
	return times, nil
}
