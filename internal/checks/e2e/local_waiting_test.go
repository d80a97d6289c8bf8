package e2e_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const (
	pauseTypeSQL  = "INSERT INTO daybook.command_types (type, paused_at) VALUES ($1, now()) ON CONFLICT (type) DO UPDATE SET paused_at = now()"
	resumeTypeSQL = "UPDATE daybook.command_types SET paused_at = NULL"
	// checkpointPassedSQL is true once the outbox has no command after the dispatcher's checkpoint.
	checkpointPassedSQL = `SELECT EXISTS (SELECT FROM daybook.queued_commands) AND NOT EXISTS (
		SELECT FROM daybook.outbox o JOIN daybook.segments g ON g.consumer = 'commands' WHERE o.topic = 'commands' AND o.first_position > g.floor)`
)

// The earlier command is only in the table, among many of other targets.
func TestLocalStepsDoNotOvertakeWaitingCommands(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	r := newRentals(t, withBudget(localBudget))
	livetest.Exec(t, r.pool, pauseTypeSQL, "depot.return")
	_, err := r.Enqueue(t.Context(), "north", Return{"a"})
	livetest.Check(t, err)
	apptest.Start(t, r.App)
	livetest.Until(t, r.pool, "the checkpoint passes the paused command", checkpointPassedSQL)
	livetest.Exec(t, r.pool, `INSERT INTO daybook.queued_commands
		SELECT (jsonb_populate_record(q, jsonb_build_object('position', 1000000 + n, 'id', gen_random_uuid(), 'key', 'other' || n))).*
		  FROM daybook.queued_commands q, generate_series(1, 10001) n`)
	apptest.WantPending(t, r.App, `the command type "depot.return" is paused`)

	r.send("a", Request{"north", "south"})
	r.send("b", Request{"east", "west"})
	livetest.Until(t, r.pool, "the other rental completes", "SELECT EXISTS (SELECT FROM daybook.sagas WHERE key = 'b' AND state = 'completed')")
	wantLines(t, "actors before the resume", r.lines("SELECT actor FROM daybook.events WHERE stream_id = 'depot-north'"))

	livetest.Exec(t, r.pool, "DELETE FROM daybook.queued_commands WHERE position > 1000000")
	livetest.Exec(t, r.pool, resumeTypeSQL)
	r.settle()
	wantLines(t, "states", r.states(), "a completed", "b completed")
	wantLines(t, "events, of which an overtaken return would be one", r.lines("SELECT type FROM daybook.events WHERE stream_id = 'depot-north'"), "depot.lent")
	wantLines(t, "rentals with local steps", r.lines(`SELECT DISTINCT key FROM daybook.saga_commands c WHERE step = 'van'
		AND NOT EXISTS (SELECT FROM daybook.operations o WHERE o.id = c.command)`), "b")
}

func TestPausedTypeIsNoLocalStep(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	r := newRentals(t, withBudget(localBudget))
	livetest.Exec(t, r.pool, pauseTypeSQL, "rental.confirm")
	r.send("a", Request{"north", "south"})
	apptest.Start(t, r.App)
	apptest.WantPending(t, r.App, `the command type "rental.confirm" is paused`)
	const confirmedSQL = "SELECT stream_id FROM daybook.events WHERE type = 'rental.confirmed'"
	wantLines(t, "confirmed during the pause", r.lines(confirmedSQL))
	livetest.Exec(t, r.pool, resumeTypeSQL)
	r.settle()
	wantLines(t, "confirmed", r.lines(confirmedSQL), "rental-a")
}
