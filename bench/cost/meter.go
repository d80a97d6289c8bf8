package cost

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
)

// meter reads the work of a server, without that of its own session.
type meter struct {
	conn       *pgx.Conn
	postmaster int
}

func (m meter) install(ctx context.Context) error {
	_, err := m.conn.Exec(ctx, "CREATE EXTENSION pg_stat_statements; SET pg_stat_statements.track = none")
	return err
}

// usage is the work of a server, per command.
type usage struct {
	statements, commits, processorMS, walKB float64
	profile                                 []statement // the most expensive first
}

type statement struct {
	Calls, MS, PlanMS float64 // MS includes PlanMS
	Text              string
}

// measure returns the usage while work runs.
func (m meter) measure(ctx context.Context, commands int, work func() error) (usage, error) {
	if _, err := m.conn.Exec(ctx, "SELECT pg_stat_statements_reset()"); err != nil {
		return usage{}, err
	}
	before, err := m.read(ctx)
	if err != nil {
		return usage{}, err
	}
	if err := work(); err != nil {
		return usage{}, err
	}
	after, err := m.read(ctx)
	if err != nil {
		return usage{}, err
	}
	n := float64(commands)
	u := usage{
		commits:     float64(after.transactions-before.transactions) / n,
		processorMS: milliseconds(after.processor-before.processor) / n,
		walKB:       float64(after.walBytes-before.walBytes) / 1000 / n,
	}
	rows, _ := m.conn.Query(ctx, `
		SELECT calls / $1::float8, (total_exec_time + total_plan_time) / $1, total_plan_time / $1, query
		  FROM pg_stat_statements ORDER BY 2 DESC`, n)
	u.profile, err = pgx.CollectRows(rows, pgx.RowToStructByPos[statement])
	for _, s := range u.profile {
		u.statements += s.Calls
	}
	return u, err
}

// printProfile prints the most expensive statements.
func (u usage) printProfile(limit int) {
	fmt.Println("  per command: calls, ms with planning, ms of planning")
	for _, s := range u.profile[:min(limit, len(u.profile))] {
		fmt.Printf("  %6.2f %6.3f %6.3f  %.130s\n", s.Calls, s.MS, s.PlanMS, strings.Join(strings.Fields(s.Text), " "))
	}
}

// counters only grow.
type counters struct {
	transactions, walBytes int64
	processor              time.Duration
}

// read counts transactions by their IDs, because pg_stat_database includes those that only read, and reports late.
func (m meter) read(ctx context.Context) (c counters, err error) {
	var pids []int
	err = m.conn.QueryRow(ctx, `
		SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint, (pg_current_wal_insert_lsn() - '0/0')::bigint,
		       array(SELECT pid FROM pg_stat_activity WHERE pid <> pg_backend_pid())`).Scan(&c.transactions, &c.walBytes, &pids)
	if err != nil {
		return c, err
	}
	for _, pid := range pids {
		spent, err := timeOf(pid)
		if ended := errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ESRCH); err != nil && !ended {
			return c, err
		}
		c.processor += spent
	}
	own, ownErr := timeOf(m.postmaster)
	children, childrenErr := timeOfEndedChildren(m.postmaster)
	if err := errors.Join(ownErr, childrenErr); err != nil {
		return c, fmt.Errorf("read the server's processor time: %w: use Linux", err)
	}
	c.processor += own + children
	return c, nil
}

// timeOf returns the processor time of a process. The ticks of /proc/PID/stat would be too coarse for a quiet session.
func timeOf(pid int) (spent time.Duration, _ error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", pid))
	if err == nil {
		_, err = fmt.Sscan(string(stat), &spent)
	}
	return spent, err
}

func timeOfEndedChildren(pid int) (time.Duration, error) {
	const (
		tick      = 10 * time.Millisecond
		userField = 15 // of /proc/PID/stat; the system time follows
	)
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	var user, system int64
	_, err = fmt.Sscan(strings.Join(strings.Fields(string(stat))[userField:], " "), &user, &system)
	return time.Duration(user+system) * tick, err
}
